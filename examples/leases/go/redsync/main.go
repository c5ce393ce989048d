// A candidate that holds a redsync mutex on one Redis server. The mutex expires after ONETHRONE_LEASE_S seconds.
// With the argument "defaults", it keeps the library's own expiry of 8 s.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"

	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
)

func main() {
	var options []redsync.Option
	if !slices.Contains(os.Args[1:], "defaults") {
		lease, err := time.ParseDuration(os.Getenv("ONETHRONE_LEASE_S") + "s")
		if err != nil {
			log.Fatal("ONETHRONE_LEASE_S: ", err)
		}
		options = append(options, redsync.WithExpiry(lease))
	}
	client := redis.NewClient(&redis.Options{Addr: os.Getenv("ONETHRONE_STORE")})
	mutex := redsync.New(goredis.NewPool(client)).NewMutex("leader", options...)

	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	for ctx.Err() == nil {
		// LockContext gives up after 32 tries, which is normal for a standby.
		if err := mutex.LockContext(ctx); err != nil {
			log.Print("still waiting: ", err)
			continue
		}
		fmt.Println("LEAD")
		work(ctx, mutex)
		if _, err := mutex.Unlock(); err != nil {
			log.Print("cannot unlock: ", err)
		}
	}
}

// work runs for as long as the mutex is valid. redsync does not extend a mutex by itself.
func work(ctx context.Context, mutex *redsync.Mutex) {
	validity := time.Until(mutex.Until())
	for ctx.Err() == nil && time.Now().Before(mutex.Until()) {
		fmt.Println("ACT")
		time.Sleep(200 * time.Millisecond)
		if time.Until(mutex.Until()) > validity*2/3 {
			continue
		}
		if _, err := mutex.ExtendContext(ctx); err != nil {
			log.Print("cannot extend: ", err)
			var taken *redsync.ErrTaken
			if errors.As(err, &taken) {
				return
			}
		}
	}
}
