//go:build manager

package main

import (
	"context"
	"log"

	"k8s.io/client-go/rest"
	"sigs.k8s.io/controller-runtime/pkg/manager"
	metrics "sigs.k8s.io/controller-runtime/pkg/metrics/server"
)

// elect runs work as the leader, under a controller-runtime manager with its default timeouts.
func elect(name string, config *rest.Config, work func(context.Context)) {
	mgr := must(manager.New(config, manager.Options{
		LeaderElection:                true,
		LeaderElectionNamespace:       "default",
		LeaderElectionID:              leaseName,
		LeaderElectionReleaseOnCancel: *release,
		Metrics:                       metrics.Options{BindAddress: "0"},
	}))
	err := mgr.Add(manager.RunnableFunc(func(leading context.Context) error {
		work(leading)
		return nil
	}))
	if err != nil {
		log.Fatal(err)
	}
	log.Println(name, mgr.Start(context.Background()))
}
