// A candidate that uses etcd's concurrency.Election. Its session lasts for ONETHRONE_LEASE_S seconds.
// With the argument "defaults", it keeps the library's own TTL of 60 s.
package main

import (
	"context"
	"fmt"
	"log"
	"math"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

func main() {
	var options []concurrency.SessionOption
	if !slices.Contains(os.Args[1:], "defaults") {
		seconds, err := strconv.ParseFloat(os.Getenv("ONETHRONE_LEASE_S"), 64)
		if err != nil {
			log.Fatal("ONETHRONE_LEASE_S: ", err)
		}
		options = append(options, concurrency.WithTTL(int(math.Ceil(seconds))))
	}
	client, err := clientv3.New(clientv3.Config{Endpoints: strings.Split(os.Getenv("ONETHRONE_STORE"), ",")})
	if err != nil {
		log.Fatal(err)
	}
	session, err := concurrency.NewSession(client, options...)
	if err != nil {
		log.Fatal(err)
	}
	defer session.Close() // revokes the lease, so that the next candidate need not wait for it to expire

	// The session's context ends with the session. The program then exits, and is restarted with a new session.
	ctx, stop := signal.NotifyContext(session.Ctx(), syscall.SIGTERM)
	defer stop()
	election := concurrency.NewElection(session, "/leader")
	if err := election.Campaign(ctx, os.Getenv("ONETHRONE_NAME")); err != nil {
		log.Print(err)
		return
	}
	for ctx.Err() == nil {
		if isLeader(ctx, election) {
			fmt.Println("ACT", election.Rev())
		}
		time.Sleep(200 * time.Millisecond)
	}
}

// isLeader asks etcd whether this candidate leads. Watching the session is not enough: session.Done() can close after
// the lease has expired on the server, and Campaign can succeed with an expired session.
func isLeader(ctx context.Context, election *concurrency.Election) bool {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	leader, err := election.Leader(ctx)
	if err != nil {
		log.Print("cannot confirm the leadership: ", err)
		return false
	}
	return string(leader.Kvs[0].Key) == election.Key()
}
