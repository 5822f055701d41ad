package main

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"sync/atomic"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

const (
	// The same as in ../../compare/features/calls/gateway.ts.
	pageKeys     = 4096
	callLeaseTTL = 600
)

// See ../../compare/features/calls/plan.ts.
type call struct {
	Op, Key, Value            string
	Prefix, ByValue, KeysOnly bool
	AsBytes                   bool
	Puts                      []call
	Revision                  int64
	Count                     int
	Lease                     int64 `json:",string"`
}

// The load "calls", which is the counterpart of ../../compare/features/calls/main.ts.
func serveCalls(client *clientv3.Client) {
	var plan struct {
		Calls   []call
		Callers int
	}
	// Each caller keeps its session for all its locks.
	sessions := make([]*concurrency.Session, preparing)
	lines, out := bufio.NewScanner(os.Stdin), json.NewEncoder(os.Stdout)
	lines.Buffer(nil, 1<<30)
	for lines.Scan() {
		if len(lines.Bytes()) > 0 {
			plan.Calls = nil
			check(json.Unmarshal(lines.Bytes(), &plan))
			check(out.Encode(0))
			continue
		}
		var next, sum atomic.Int64
		err := many(plan.Callers, func(caller int) error {
			for i := int(next.Add(1)) - 1; i < len(plan.Calls); i = int(next.Add(1)) - 1 {
				size, err := plan.Calls[i].run(client, &sessions[caller])
				if err != nil {
					return fmt.Errorf("%s: %w", plan.Calls[i].Op, err)
				}
				sum.Add(int64(size))
			}
			return nil
		})
		if err != nil {
			check(out.Encode(err.Error()))
		} else {
			check(out.Encode(sum.Load()))
		}
	}
}

func (c call) run(client *clientv3.Client, session **concurrency.Session) (size int, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), passTimeout)
	defer cancel()
	switch c.Op {
	case "put":
		_, err = client.Put(ctx, c.Key, c.Value)
	case "get":
		var options []clientv3.OpOption
		if c.Prefix {
			options = append(options, clientv3.WithPrefix())
		}
		if c.ByValue {
			options = append(options, clientv3.WithSort(clientv3.SortByValue, clientv3.SortAscend))
		}
		if c.KeysOnly {
			options = append(options, clientv3.WithKeysOnly())
		}
		response, err := client.Get(ctx, c.Key, options...)
		if err != nil {
			return 0, err
		}
		for _, kv := range response.Kvs {
			if !c.AsBytes {
				readText(kv.Key, kv.Value)
			}
		}
		return len(response.Kvs), nil
	case "list":
		for from, end := c.Key, clientv3.GetPrefixRangeEnd(c.Key); ; {
			page, err := client.Get(ctx, from, clientv3.WithRange(end), clientv3.WithLimit(pageKeys))
			if err != nil {
				return 0, err
			}
			for _, kv := range page.Kvs {
				readText(kv.Key, kv.Value)
			}
			if size += len(page.Kvs); !page.More {
				return size, nil
			}
			from = string(page.Kvs[len(page.Kvs)-1].Key) + "\x00"
		}
	case "delete":
		response, err := client.Delete(ctx, c.Key, clientv3.WithPrefix(), clientv3.WithPrevKV())
		if err != nil {
			return 0, err
		}
		for _, kv := range response.PrevKvs {
			readText(kv.Key, kv.Value)
		}
		return len(response.PrevKvs), nil
	case "txn":
		puts := make([]clientv3.Op, len(c.Puts))
		for i, put := range c.Puts {
			puts[i] = clientv3.OpPut(put.Key, put.Value)
		}
		response, err := client.Txn(ctx).If(clientv3.Compare(clientv3.Version(c.Key), "=", 0)).Then(puts...).Commit()
		if err != nil {
			return 0, err
		}
		return len(response.Responses), nil
	case "watch":
		for response := range client.Watch(ctx, c.Key, clientv3.WithPrefix(), clientv3.WithRev(c.Revision)) {
			for _, event := range response.Events {
				readText(event.Kv.Key, event.Kv.Value)
			}
			if size += len(response.Events); size >= c.Count {
				break
			}
		}
		return size, nil
	case "config":
		return c.config(ctx, client)
	case "lease":
		lease, err := client.Grant(ctx, callLeaseTTL)
		if err == nil {
			_, err = client.KeepAliveOnce(ctx, lease.ID)
		}
		if err == nil {
			_, err = client.Revoke(ctx, lease.ID)
		}
		return 1, err
	case "revoke":
		lease, err := client.TimeToLive(ctx, clientv3.LeaseID(c.Lease), clientv3.WithAttachedKeys())
		if err != nil {
			return 0, err
		}
		_, err = client.Revoke(ctx, lease.ID)
		return len(lease.Keys), err
	case "lock":
		if *session == nil {
			if *session, err = concurrency.NewSession(client); err != nil {
				return 0, err
			}
		}
		mutex := concurrency.NewMutex(*session, c.Key)
		if err = mutex.Lock(ctx); err == nil {
			err = mutex.Unlock(ctx)
		}
	case "compact":
		_, err = client.Compact(ctx, c.Revision, clientv3.WithCompactPhysical())
	case "hash":
		_, err = client.HashKV(ctx, client.Endpoints()[0], 0)
	case "snapshot":
		snapshot, err := client.Snapshot(ctx)
		if err != nil {
			return 0, err
		}
		defer snapshot.Close()
		bytes, err := io.Copy(io.Discard, snapshot)
		return int(bytes), err
	default:
		err = fmt.Errorf("unknown call")
	}
	return 1, err
}

// If it were inlined, the compiler would leave out the strings, which nobody uses.
//
//go:noinline
func readText(key, value []byte) (string, string) {
	return string(key), string(value)
}

// What a Go program does in place of a ConfigWatcher: a get, then a watch, and a map of the parsed values.
func (c call) config(ctx context.Context, client *clientv3.Client) (int, error) {
	values := map[string]any{}
	set := func(key, text []byte) {
		var value any
		check(json.Unmarshal(text, &value))
		values[string(key[len(c.Key):])] = value
	}
	current, err := client.Get(ctx, c.Key, clientv3.WithPrefix())
	if err != nil {
		return 0, err
	}
	for _, kv := range current.Kvs {
		set(kv.Key, kv.Value)
	}
	changes := client.Watch(ctx, c.Key, clientv3.WithPrefix(), clientv3.WithRev(current.Header.Revision+1))
	for len(values) < c.Count && ctx.Err() == nil {
		for _, event := range (<-changes).Events {
			set(event.Kv.Key, event.Kv.Value)
		}
	}
	return len(values), nil
}
