package main

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	// The puts of a pass take turns on this many keys.
	prefixKeys = 100
	// A watcher that has not got all events of a pass by then has lost some.
	passTimeout = 2 * time.Minute
)

// The loads watch-prefix and watch-replay. The writers use the first connection, and the watchers share the others.
type prefixLoad struct {
	of        func(int) *clientv3.Client
	prefix    string
	responses atomic.Int64
}

// Repeats passes for the measured time. In a pass, each watcher gets the events of `keys` puts. An operation is one
// event at one watcher.
func watchPrefix(of func(int) *clientv3.Client, isReplay bool) result {
	load := &prefixLoad{of: of, prefix: keyOf(fresh.Add(1)) + "/"}
	pass := load.live
	if isReplay {
		first := load.write()
		pass = func() { load.watch(first)() }
	}
	repeat := func(seconds float64) (passes int) {
		for begun := time.Now(); time.Since(begun).Seconds() < seconds; passes++ {
			pass()
		}
		return passes
	}
	repeat(*warmup)
	load.responses.Store(0)
	begun := beginWindow()
	events := repeat(*seconds) * *watchers * *keys
	metrics := begun.end()
	metrics.count(events)
	metrics.EventsPerResponse = float64(events) / float64(max(1, load.responses.Load()))
	return metrics
}

func (l *prefixLoad) live() {
	wait := l.watch(0)
	l.write()
	wait()
}

// Returns a revision from which a watcher gets exactly these puts.
func (l *prefixLoad) write() int64 {
	writer := l.of(0)
	before, err := writer.Get(context.Background(), l.prefix)
	check(err)
	var next atomic.Int64
	check(many(*clients, func(i int) error {
		value := newValues(*valueBytes, newRandom(i))
		for n := next.Add(1); n <= int64(*keys); n = next.Add(1) {
			if err := put(writer, fmt.Sprintf("%s%d", l.prefix, n%prefixKeys), value.next()); err != nil {
				return err
			}
		}
		return nil
	}))
	return before.Header.Revision + 1
}

// Creates the watchers. Revision 0 is the next one. `wait` returns when each has got the events of one pass.
func (l *prefixLoad) watch(revision int64) (wait func()) {
	ctx, cancel := context.WithTimeout(context.Background(), passTimeout)
	options := []clientv3.OpOption{clientv3.WithPrefix(), clientv3.WithRev(revision), clientv3.WithCreatedNotify()}
	done := make(chan error, *watchers)
	_ = many(*watchers, func(i int) error {
		responses := l.of(1+i%(*connections-1)).Watch(ctx, l.prefix, options...)
		<-responses
		go func() { done <- l.read(responses) }()
		return nil
	})
	return func() {
		defer cancel()
		for range *watchers {
			check(<-done)
		}
	}
}

func (l *prefixLoad) read(responses clientv3.WatchChan) error {
	missing := *keys
	for response := range responses {
		if err := response.Err(); err != nil {
			return err
		}
		l.responses.Add(1)
		if missing -= len(response.Events); missing == 0 {
			return nil
		}
	}
	return fmt.Errorf("a watch ended with %d events missing", missing)
}
