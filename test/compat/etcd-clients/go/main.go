// Everyday programs on etcd's own Go client. Each prints what happened, with revisions relative to its start and without ids, so that
// the transcript on one server can be compared with the transcript on another.
//
//	ETCD_ENDPOINTS=127.0.0.1:2379 go run .
//
// The server must be empty. `go run . candidate NAME` is started by the program itself: a candidate that gets killed.
// `go run . contender NAME` is started by clients.test.ts: a mutex that contends with quorate's own locks.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc/status"
)

// patience only ends a hang.
const patience = 60 * time.Second

func main() {
	client := connect()
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	if len(os.Args) == 3 && os.Args[1] == "candidate" {
		beCandidate(ctx, client, os.Args[2])
		return
	}
	if len(os.Args) == 3 && os.Args[1] == "contender" {
		beContender(ctx, client, os.Args[2])
		return
	}
	for _, part := range []struct {
		name string
		run  func(context.Context, *clientv3.Client)
	}{
		{"status, lease, put, watch by prefix", services},
		{"typed configuration", configuration},
		{"ranges", ranges},
		{"transactions", transactions},
		{"transactional memory", transfers},
		{"leases", leases},
		{"watches", watches},
		{"history", history},
		{"mutex", mutex},
		{"election, and again after a crash", election},
		{"cluster and maintenance", maintenance},
	} {
		fmt.Printf("== %s\n", part.name)
		part.run(ctx, client)
	}
}

func connect() *clientv3.Client {
	client, err := clientv3.New(clientv3.Config{
		Endpoints:   strings.Split(os.Getenv("ETCD_ENDPOINTS"), ","),
		DialTimeout: 5 * time.Second,
		Username:    os.Getenv("ETCD_USER"),
		Password:    os.Getenv("ETCD_USER"),
		Logger:      zap.NewNop(),
	})
	must(err)
	return client
}

func must(err error) {
	if err != nil {
		fmt.Println("FAILED:", refusal(err))
		os.Exit(1)
	}
}

func get[T any](value T, err error) T {
	must(err)
	return value
}

// refusal is what programs tell errors by: the code and the text.
func refusal(err error) string {
	if err == nil {
		return "no error"
	}
	var known rpctypes.EtcdError
	if errors.As(err, &known) {
		return fmt.Sprintf("%s: %s", known.Code(), known.Error())
	}
	if from, ok := status.FromError(err); ok {
		return fmt.Sprintf("%s: %s", from.Code(), from.Message())
	}
	return err.Error()
}

// since makes revisions comparable: the store's revision at the start of a part counts as 0.
type since int64

func start(ctx context.Context, client *clientv3.Client) since {
	return since(get(client.Get(ctx, "\x00")).Header.Revision)
}

func (s since) rel(revision int64) int64 {
	return revision - int64(s)
}

func (s since) kv(kv *keyValue) string {
	if kv == nil {
		return "nothing"
	}
	leased := ""
	if kv.Lease != 0 {
		leased = " leased"
	}
	return fmt.Sprintf("%s=%q v%d created +%d changed +%d%s", kv.Key, kv.Value, kv.Version, s.rel(kv.CreateRevision), s.rel(kv.ModRevision), leased)
}

func (s since) kvs(kvs []*keyValue) string {
	lines := make([]string, len(kvs))
	for i, kv := range kvs {
		lines[i] = s.kv(kv)
	}
	return strings.Join(lines, "; ")
}

func (s since) event(event *clientv3.Event) string {
	if event.Type == clientv3.EventTypeDelete {
		text := fmt.Sprintf("DELETE %s +%d", event.Kv.Key, s.rel(event.Kv.ModRevision))
		if event.PrevKv != nil {
			text += " was " + s.kv(event.PrevKv)
		}
		return text
	}
	text := "PUT " + s.kv(event.Kv)
	if event.PrevKv != nil {
		text += " was " + s.kv(event.PrevKv)
	}
	return text
}

// next waits for this many events, however they are batched.
func next(watch clientv3.WatchChan, count int) []*clientv3.Event {
	var events []*clientv3.Event
	for len(events) < count {
		response, ok := <-watch
		if !ok {
			must(errors.New("the watch ended"))
		}
		must(response.Err())
		events = append(events, response.Events...)
	}
	return events
}

func (s since) show(events []*clientv3.Event) {
	for _, event := range events {
		fmt.Println(s.event(event))
	}
}
