// Holds a redsync mutex, and extends it before each unit of work. Releases before 4.4 do not tell their caller until
// when the mutex is valid.
package main

import (
	"fmt"
	"log"
	"os"
	"time"

	"github.com/go-redis/redis/v8"
	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v8"
)

func main() {
	lease, err := time.ParseDuration(os.Getenv("ONETHRONE_LEASE_S") + "s")
	if err != nil {
		log.Fatal("ONETHRONE_LEASE_S: ", err)
	}
	client := redis.NewClient(&redis.Options{Addr: os.Getenv("ONETHRONE_STORE")})
	mutex := redsync.New(goredis.NewPool(client)).NewMutex("leader", redsync.WithExpiry(lease))
	for {
		if err := mutex.Lock(); err != nil {
			log.Print("still waiting: ", err)
			time.Sleep(200 * time.Millisecond)
			continue
		}
		fmt.Println("LEAD")
		work(mutex)
		if _, err := mutex.Unlock(); err != nil {
			log.Print("cannot unlock: ", err)
		}
	}
}

func work(mutex *redsync.Mutex) {
	for {
		if ok, err := mutex.Extend(); !ok {
			log.Print("cannot extend: ", err)
			return
		}
		fmt.Println("ACT")
		time.Sleep(200 * time.Millisecond)
	}
}
