// A candidate that uses a controller-runtime manager. Its lease lasts for ONETHRONE_LEASE_S seconds.
// With the argument "defaults", it keeps the manager's own timeouts: 15 s, 10 s and 2 s.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"slices"
	"time"

	"k8s.io/klog/v2"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/manager"
	metrics "sigs.k8s.io/controller-runtime/pkg/metrics/server"
)

func main() {
	ctrl.SetLogger(klog.Background())
	options := ctrl.Options{
		LeaderElection:          true,
		LeaderElectionNamespace: "default",
		LeaderElectionID:        "example",
		Metrics:                 metrics.Options{BindAddress: "0"}, // no metrics server
	}
	if !slices.Contains(os.Args[1:], "defaults") {
		lease, err := time.ParseDuration(os.Getenv("ONETHRONE_LEASE_S") + "s")
		if err != nil {
			log.Fatal("ONETHRONE_LEASE_S: ", err)
		}
		renew, retry := lease*10/15, lease*2/15
		options.LeaseDuration, options.RenewDeadline, options.RetryPeriod = &lease, &renew, &retry
	}
	mgr, err := ctrl.NewManager(ctrl.GetConfigOrDie(), options)
	if err != nil {
		log.Fatal(err)
	}
	if err := mgr.Add(manager.RunnableFunc(work)); err != nil {
		log.Fatal(err)
	}
	// Start returns an error when the lease is lost. It does not wait for the work to stop, so the program must exit.
	if err := mgr.Start(ctrl.SetupSignalHandler()); err != nil {
		log.Fatal(err)
	}
}

// work stands in for a controller. The manager starts both only after it has won the election.
func work(ctx context.Context) error {
	for ctx.Err() == nil {
		fmt.Println("ACT")
		time.Sleep(200 * time.Millisecond)
	}
	return nil
}
