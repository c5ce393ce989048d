// Runs one-second jobs under a concurrency.Mutex. Each job opens a session, locks, works and unlocks, as the package's
// example does.
package main

import (
	"context"
	"fmt"
	"log"
	"math"
	"os"
	"strconv"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

func main() {
	seconds, err := strconv.ParseFloat(os.Getenv("ONETHRONE_LEASE_S"), 64)
	if err != nil {
		log.Fatal("ONETHRONE_LEASE_S: ", err)
	}
	client, err := clientv3.New(clientv3.Config{Endpoints: strings.Split(os.Getenv("ONETHRONE_STORE"), ",")})
	if err != nil {
		log.Fatal(err)
	}
	for {
		if err := runJob(client, int(math.Ceil(seconds))); err != nil {
			log.Print("etcd error: ", err)
			time.Sleep(200 * time.Millisecond)
		}
	}
}

func runJob(client *clientv3.Client, ttl int) error {
	session, err := concurrency.NewSession(client, concurrency.WithTTL(ttl))
	if err != nil {
		return err
	}
	defer session.Close()
	mutex := concurrency.NewMutex(session, "/job")
	if err := mutex.Lock(context.Background()); err != nil {
		return err
	}
	fmt.Println("LEAD")
	for range 5 {
		fmt.Println("ACT")
		time.Sleep(200 * time.Millisecond)
	}
	return mutex.Unlock(context.Background())
}
