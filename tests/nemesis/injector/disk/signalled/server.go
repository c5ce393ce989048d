// See ../test_restarts.py. Unlike the package os, syscall does not retry after EINTR.
package main

import (
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"
)

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func store(name string) {
	for {
		file, err := syscall.Open(name, syscall.O_WRONLY|syscall.O_CREAT|syscall.O_TRUNC, 0600)
		check(err)
		if err = syscall.Fsync(file); err == syscall.EIO {
			fmt.Println("EIO")
		} else {
			check(err)
			fmt.Println("stored")
		}
		check(syscall.Rename(name, "value"))
		check(syscall.Close(file))
	}
}

func main() {
	signal.Notify(make(chan os.Signal, 1), syscall.SIGTERM)
	go store("a")
	go store("b")
	for range time.Tick(time.Millisecond) {
		fmt.Println("tick")
	}
}
