// A candidate that uses etcd's concurrency.Election, and exits with a message if it is elected without a key.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	ctx := context.Background()
	client := must(clientv3.New(clientv3.Config{Endpoints: strings.Split(os.Getenv("ONETHRONE_STORE"), ",")}))
	session := must(concurrency.NewSession(client, concurrency.WithTTL(5)))
	election := concurrency.NewElection(session, "/leader")
	if err := election.Campaign(ctx, os.Getenv("ONETHRONE_NAME")); err != nil {
		log.Fatal(err)
	}
	if must(client.Get(ctx, election.Key())).Count == 0 {
		log.Fatal("elected without a key")
	}
	for session.Ctx().Err() == nil {
		fmt.Println("ACT", election.Rev())
		time.Sleep(200 * time.Millisecond)
	}
	log.Fatal("the session has ended")
}
