// Shows that with ReleaseOnCancel, an isolated leader is told to stop only after its Lease has expired
// (tests/findings/upstream/client-go-release-on-cancel.md). It creates one Lease in the cluster that $KUBECONFIG names.
//
//	go mod tidy && go build -o repro    add "-tags manager" to test controller-runtime
//	./repro                             a and b both lead
//	./repro -release=false              the control: a stops before b starts
//	./repro -heal                       the partition ends when b leads, and a releases b's Lease
//
// With -late, it shows another bug instead (late_reply.go).
package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"log"
	"net"
	"net/url"
	"os"
	"sync"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	coordination "k8s.io/client-go/kubernetes/typed/coordination/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
)

var (
	release   = flag.Bool("release", true, "the value of ReleaseOnCancel")
	heal      = flag.Bool("heal", false, "end the partition when b starts leading")
	late      = flag.Bool("late", false, "delay the reply to the request with which a takes the Lease")
	timeout   = flag.Duration("timeout", 0, "the timeout of the clients; 0 keeps the library's default")
	leaseName = fmt.Sprint("release-on-cancel-", time.Now().UnixNano())
	// The proxy forwards nothing while this is locked.
	partition sync.RWMutex
	// The proxy forwards only requests while this is locked.
	replies sync.RWMutex
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func forward(to, from net.Conn, locks ...*sync.RWMutex) {
	defer to.Close()
	io.Copy(gate{to, locks}, from)
}

// gate holds data back while one of its locks is locked, as TCP does when its packets are dropped.
type gate struct {
	io.Writer
	locks []*sync.RWMutex
}

func (g gate) Write(data []byte) (int, error) {
	for _, lock := range g.locks {
		lock.RLock()
		lock.RUnlock()
	}
	return g.Writer.Write(data)
}

// throughProxy returns a configuration that reaches the same API server through a TCP proxy.
func throughProxy(direct *rest.Config) *rest.Config {
	server := must(url.Parse(direct.Host))
	port := server.Port()
	if port == "" {
		port = "443"
	}
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	go func() {
		for {
			client := must(listener.Accept())
			upstream := must(net.Dial("tcp", net.JoinHostPort(server.Hostname(), port)))
			go forward(upstream, client, &partition)
			go forward(client, upstream, &partition, &replies)
		}
	}()
	config := rest.CopyConfig(direct)
	config.Host = "https://" + listener.Addr().String()
	config.ServerName = server.Hostname()
	return config
}

// start starts a candidate. The channels receive the times at which its work starts, and is told to stop.
func start(name string, config *rest.Config) (started, stopped chan time.Time) {
	started, stopped = make(chan time.Time, 1), make(chan time.Time, 1)
	go elect(name, config, func(leading context.Context) {
		started <- time.Now()
		<-leading.Done()
		stopped <- time.Now()
	})
	return started, stopped
}

func main() {
	flag.Parse()
	direct := must(clientcmd.BuildConfigFromFlags("", os.Getenv("KUBECONFIG")))
	direct.Timeout = *timeout
	leases := coordination.NewForConfigOrDie(direct).Leases("default")
	ctx := context.Background()
	defer leases.Delete(ctx, leaseName, metav1.DeleteOptions{})
	if *late {
		lateReply(direct, leases)
		return
	}

	aStarted, aStopped := start("a", throughProxy(direct))
	<-aStarted
	bStarted, bStopped := start("b", direct)
	time.Sleep(5 * time.Second) // halfway between two renewals

	partition.Lock()
	lastRenewal := must(leases.Get(ctx, leaseName, metav1.GetOptions{})).Spec.RenewTime.Time
	say := func(at time.Time, event string) time.Time {
		fmt.Printf("%4.1f s  %s\n", at.Sub(lastRenewal).Seconds(), event)
		return at
	}
	say(lastRenewal, "a renews the Lease for the last time")
	say(time.Now(), "a is isolated")

	var aEnd, bBegin time.Time
	for aEnd.IsZero() || bBegin.IsZero() {
		select {
		case at := <-aStopped:
			aEnd = say(at, "a's context is canceled")
		case at := <-bStarted:
			bBegin = say(at, "b starts leading")
			if *heal {
				partition.Unlock()
				say(time.Now(), "the partition ends")
			}
		}
	}
	if !*heal {
		fmt.Printf("Two leaders for %.1f s\n", max(0, aEnd.Sub(bBegin).Seconds()))
		return
	}

	holder := must(leases.Get(ctx, leaseName, metav1.GetOptions{})).Spec.HolderIdentity
	say(time.Now(), fmt.Sprintf("the Lease's holder is %q", *holder))
	cStarted, _ := start("c", direct) // as if a's pod had restarted
	select {
	case at := <-cStarted:
		say(at, "c starts leading")
		say(<-bStopped, "b's context is canceled")
	case <-time.After(5 * time.Second):
		say(time.Now(), "c is still waiting")
	}
}
