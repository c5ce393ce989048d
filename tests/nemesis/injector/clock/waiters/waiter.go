// Waits for 20 ms in every way, again and again.  test_timed_waits.py describes the output.
package main

import (
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"
)

const step = 20 * time.Millisecond

var ticks, signals = time.Tick(step), make(chan os.Signal, 1)
var reader, writer, _ = os.Pipe()
var ways = map[string]func(){
	"sleep":    func() { time.Sleep(step) },
	"ticker":   func() { <-ticks },
	"deadline": func() { reader.SetDeadline(time.Now().Add(step)); reader.Read([]byte{0}) },
	"signal":   func() { time.AfterFunc(step, func() { syscall.Kill(os.Getpid(), syscall.SIGUSR1) }); <-signals },
}

func repeat(name string, wait func()) {
	for {
		before := time.Now()
		if wait(); time.Since(before) < 0 {
			name = "WRONG-" + name
		}
		fmt.Println(name, time.Now().Unix())
	}
}

func main() {
	signal.Notify(signals, syscall.SIGUSR1)
	fmt.Println(len(ways))
	for name, wait := range ways {
		go repeat(name, wait)
	}
	select {}
}
