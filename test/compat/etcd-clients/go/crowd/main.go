// What Kubernetes' API server asks of its store, all at once: a client with a connection of its own for each resource, each with a list, a
// watch from there on, guarded writes, and requests for the watch's progress ten times a second. It prints one line for each rule.
package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

const (
	resources = 300
	objects   = 5
	// An object is created, changed twice and deleted.
	changes       = 4
	progressEvery = 100 * time.Millisecond
	// Only ends a hang.
	patience = 100 * time.Second
)

var events, early, disordered atomic.Int64

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	var (
		all   sync.WaitGroup
		mutex sync.Mutex
		first error
	)
	for i := range resources {
		all.Go(func() {
			if err := serve(ctx, fmt.Sprintf("/registry/resource-%d/", i)); err != nil {
				mutex.Lock()
				defer mutex.Unlock()
				if first == nil {
					first = err
				}
			}
		})
	}
	all.Wait()
	if first != nil {
		fmt.Println("failed:", first)
		os.Exit(1)
	}
	fmt.Printf("%d connections, %d writes, %d events\n", resources, resources*objects*changes, events.Load())
	fmt.Println("events out of order or twice:", disordered.Load())
	fmt.Println("events after a progress that covers them:", early.Load())
}

// One resource, until its watch has confirmed its last write.
func serve(ctx context.Context, prefix string) error {
	client, err := clientv3.New(clientv3.Config{
		Endpoints:            strings.Split(os.Getenv("ETCD_ENDPOINTS"), ","),
		DialTimeout:          20 * time.Second,
		DialKeepAliveTime:    30 * time.Second,
		DialKeepAliveTimeout: 10 * time.Second,
		Logger:               zap.NewNop(),
	})
	if err != nil {
		return err
	}
	defer client.Close()
	list, err := client.Get(ctx, prefix, clientv3.WithPrefix())
	if err != nil {
		return err
	}
	watching, stop := context.WithCancel(clientv3.WithRequireLeader(ctx))
	defer stop()
	watch := client.Watch(watching, prefix, clientv3.WithPrefix(), clientv3.WithRev(list.Header.Revision+1),
		clientv3.WithPrevKV(), clientv3.WithProgressNotify())

	written := make(chan int64, 1)
	failed := make(chan error, 2)
	go func() {
		last, err := write(ctx, client, prefix)
		if err != nil {
			failed <- err
			return
		}
		written <- last
	}()
	go func() {
		for ask := time.NewTicker(progressEvery); ; {
			select {
			case <-watching.Done():
				ask.Stop()
				return
			case <-ask.C:
				if err := client.RequestProgress(watching); err != nil && watching.Err() == nil {
					failed <- err
					return
				}
			}
		}
	}()

	var progress, seen, last int64
	for last == 0 || progress < last {
		select {
		case err := <-failed:
			return err
		case last = <-written:
		case answer, isOpen := <-watch:
			if !isOpen || answer.Err() != nil {
				return fmt.Errorf("the watch ended: %v", answer.Err())
			}
			if answer.IsProgressNotify() {
				progress = max(progress, answer.Header.Revision)
			}
			for _, event := range answer.Events {
				events.Add(1)
				if event.Kv.ModRevision <= seen {
					disordered.Add(1)
				}
				if event.Kv.ModRevision <= progress {
					early.Add(1)
				}
				seen = event.Kv.ModRevision
			}
		}
	}
	return nil
}

// Gives the revision of the last write.
func write(ctx context.Context, client *clientv3.Client, prefix string) (int64, error) {
	var revision int64
	for object := range objects {
		key := fmt.Sprintf("%sobject-%d", prefix, object)
		revision = 0
		for change := range changes {
			operation := clientv3.OpPut(key, fmt.Sprint(change))
			if change == changes-1 {
				operation = clientv3.OpDelete(key)
			}
			answer, err := client.Txn(ctx).
				If(clientv3.Compare(clientv3.ModRevision(key), "=", revision)).
				Then(operation).
				Else(clientv3.OpGet(key)).
				Commit()
			if err != nil {
				return 0, err
			}
			if !answer.Succeeded {
				return 0, fmt.Errorf("%s was changed by somebody else", key)
			}
			revision = answer.Header.Revision
		}
	}
	return revision, nil
}
