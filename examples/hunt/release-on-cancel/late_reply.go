// Shows that a candidate starts leading on a reply that is older than its Lease
// (tests/findings/upstream/client-go-late-reply.md).
//
//	./repro -late                a and b both lead
//	./repro -late -timeout 5s    the control: a gives up on the reply, and only b leads

package main

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	coordination "k8s.io/client-go/kubernetes/typed/coordination/v1"
	"k8s.io/client-go/rest"
)

// replyDelay covers the lease duration of 15 s, and the 4.4 s that may pass between two attempts of b.
const replyDelay = 20 * time.Second

// writeWatcher calls beforeWrite before each write. The proxy cannot recognize a write, because it only sees TLS.
type writeWatcher struct {
	http.RoundTripper
	beforeWrite func()
}

func (w writeWatcher) RoundTrip(request *http.Request) (*http.Response, error) {
	if request.Method != http.MethodGet {
		w.beforeWrite()
	}
	return w.RoundTripper.RoundTrip(request)
}

// lateReply delays a's replies from the request that takes the Lease onward, and prints who leads when.
func lateReply(direct *rest.Config, leases coordination.LeaseInterface) {
	*release = false // this bug does not need ReleaseOnCancel
	written := make(chan time.Time, 1)
	holdReplies := sync.OnceFunc(func() {
		replies.Lock()
		written <- time.Now()
	})
	config := throughProxy(direct)
	config.Wrap(func(next http.RoundTripper) http.RoundTripper { return writeWatcher{next, holdReplies} })

	aStarted, aStopped := start("a", config)
	sent := <-written
	say := func(at time.Time, event string) time.Time {
		fmt.Printf("%4.1f s  %s\n", at.Sub(sent).Seconds(), event)
		return at
	}
	for {
		if _, err := leases.Get(context.Background(), leaseName, metav1.GetOptions{}); err == nil {
			break
		}
		time.Sleep(100 * time.Millisecond)
	}
	say(time.Now(), "a has taken the Lease, but the reply is delayed")
	delay := time.After(replyDelay)

	bStarted, _ := start("b", direct)
	say(<-bStarted, "b starts leading")
	<-delay
	replies.Unlock()
	say(time.Now(), "the delay ends")

	select {
	case at := <-aStarted:
		aBegin := say(at, "a starts leading")
		aEnd := say(<-aStopped, "a's context is canceled")
		fmt.Printf("Two leaders for %.1f s\n", aEnd.Sub(aBegin).Seconds())
	case <-time.After(5 * time.Second):
		say(time.Now(), "a is still waiting")
	}
}
