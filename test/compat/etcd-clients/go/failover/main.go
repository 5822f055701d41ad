// Writers and a watcher on etcd's own Go client while members die and restart. It prints "ready" once everything runs, works until its
// input ends, then reads everything back and prints a verdict. `node test/compat/etcd-clients/failover.ts` starts it and torments the members.
//
// Each writer counts up its own key. A write is in one of three states: acknowledged, refused, or unknown. The rules:
//   - a value that was acknowledged is in the history, once
//   - a value whose write failed may be in the history, once at the most
//   - the watcher is told of every change of every key once, in the order of revisions
//   - errors are those that etcd documents for members that come and go
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"sort"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const (
	writers = 8
	// A writer gives up on a write after this long, as programs do.
	writeTimeout = 3 * time.Second
	// Only ends a hang.
	patience = 60 * time.Second
)

type outcome struct {
	acknowledged bool
	revision     int64
}

type change struct {
	key, value string
	revision   int64
}

func main() {
	client, err := clientv3.New(clientv3.Config{
		Endpoints:            strings.Split(os.Getenv("ETCD_ENDPOINTS"), ","),
		DialTimeout:          5 * time.Second,
		DialKeepAliveTime:    10 * time.Second,
		DialKeepAliveTimeout: 3 * time.Second,
		Username:             os.Getenv("ETCD_USER"),
		Password:             os.Getenv("ETCD_USER"),
		Logger:               zap.NewNop(),
	})
	must(err)
	defer client.Close()

	watching, stopWatching := context.WithCancel(context.Background())
	defer stopWatching()
	first, err := client.Put(watching, "counters/first", "0")
	must(err)
	watch := client.Watch(watching, "counters/", clientv3.WithPrefix(), clientv3.WithRev(first.Header.Revision))

	var (
		stop     = make(chan struct{})
		all      sync.WaitGroup
		mutex    sync.Mutex
		outcomes = map[string]outcome{}
		refusals = map[string]int{}
	)
	for writer := range writers {
		all.Go(func() {
			key := fmt.Sprintf("counters/%d", writer)
			for i := 1; ; i++ {
				select {
				case <-stop:
					return
				default:
				}
				value := fmt.Sprint(i)
				ctx, cancel := context.WithTimeout(context.Background(), writeTimeout)
				answer, err := client.Put(ctx, key, value)
				cancel()
				mutex.Lock()
				if err == nil {
					outcomes[key+"="+value] = outcome{true, answer.Header.Revision}
				} else {
					outcomes[key+"="+value] = outcome{}
					refusals[reason(err)]++
				}
				mutex.Unlock()
			}
		})
	}
	fmt.Println("ready")
	io.Copy(io.Discard, os.Stdin)
	close(stop)
	all.Wait()

	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	last, err := client.Put(ctx, "counters/last", "0")
	must(err)
	var told []change
	for done := false; !done; {
		select {
		case response, ok := <-watch:
			if !ok || response.Err() != nil {
				fail("the watch ended: %v", response.Err())
			}
			for _, event := range response.Events {
				told = append(told, change{string(event.Kv.Key), string(event.Kv.Value), event.Kv.ModRevision})
				done = done || event.Kv.ModRevision == last.Header.Revision
			}
		case <-ctx.Done():
			fail("the watcher was not told of the last write")
		}
	}
	judge(told, outcomes, first.Header.Revision, last.Header.Revision)

	acknowledged := 0
	for _, outcome := range outcomes {
		if outcome.acknowledged {
			acknowledged++
		}
	}
	names := make([]string, 0, len(refusals))
	for name, count := range refusals {
		names = append(names, fmt.Sprintf("%d %s", count, name))
	}
	sort.Strings(names)
	fmt.Printf("%d writes acknowledged, %d unknown, %d events\n", acknowledged, len(outcomes)-acknowledged, len(told))
	fmt.Printf("errors: %s\n", strings.Join(names, "; "))
}

// judge compares what the watcher was told, which is the history from the first write on, with what the writers know. Every revision is one
// write here, so a gap in the revisions is a lost event.
func judge(told []change, outcomes map[string]outcome, first, last int64) {
	seen := map[string]int64{}
	for i, each := range told {
		if each.revision != first+int64(i) {
			fail("event %d is of revision %d, not %d", i, each.revision, first+int64(i))
		}
		name := each.key + "=" + each.value
		if before, ok := seen[name]; ok {
			fail("%s was written at %d and again at %d", name, before, each.revision)
		}
		seen[name] = each.revision
	}
	if got := first + int64(len(told)) - 1; got != last {
		fail("the watcher knows revisions up to %d, not %d", got, last)
	}
	for name, outcome := range outcomes {
		if outcome.acknowledged && seen[name] != outcome.revision {
			fail("%s was acknowledged at %d, and is at %d", name, outcome.revision, seen[name])
		}
	}
}

// reason names an error that may come while members die. Any other ends the program.
func reason(err error) string {
	if errors.Is(err, context.DeadlineExceeded) {
		return "deadline exceeded"
	}
	var known rpctypes.EtcdError
	if errors.As(err, &known) && known.Code() == codes.Unavailable {
		return known.Error()
	}
	if status.Code(err) == codes.Unavailable {
		return "unavailable"
	}
	fail("an error that is not documented: %v", err)
	return ""
}

func must(err error) {
	if err != nil {
		fail("%v", err)
	}
}

func fail(format string, parts ...any) {
	fmt.Printf("FAILED: "+format+"\n", parts...)
	os.Exit(1)
}
