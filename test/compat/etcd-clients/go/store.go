package main

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.etcd.io/etcd/client/v3/mirror"
	"go.etcd.io/etcd/client/v3/namespace"
)

type keyValue = mvccpb.KeyValue

// services is a registry: what hangs on a lease goes with it, and whoever watches the prefix is told.
func services(ctx context.Context, client *clientv3.Client) {
	from := start(ctx, client)
	status := get(client.Status(ctx, client.Endpoints()[0]))
	fmt.Printf("has a leader: %t, is a learner: %t\n", status.Leader != 0, status.IsLearner)
	lease := get(client.Grant(ctx, 30))
	fmt.Printf("granted for %d s\n", lease.TTL)
	watching, stop := context.WithCancel(ctx)
	defer stop()
	watch := client.Watch(watching, "services/", clientv3.WithPrefix(), clientv3.WithCreatedNotify())
	fmt.Println("created:", (<-watch).Created)
	get(client.Put(ctx, "services/7", `{"host":"10.0.0.7"}`, clientv3.WithLease(lease.ID)))
	get(client.Put(ctx, "services0", "not one of them"))
	fmt.Println(from.kvs(get(client.Get(ctx, "services/", clientv3.WithPrefix())).Kvs))
	get(client.Revoke(ctx, lease.ID))
	from.show(next(watch, 2))
}

type feature struct {
	Enabled    bool   `json:"enabled"`
	Percentage int    `json:"percentage"`
	Region     string `json:"region"`
}

// configuration follows one key as a typed value, without a gap between what is read first and what is watched.
func configuration(ctx context.Context, client *clientv3.Client) {
	from := start(ctx, client)
	get(client.Put(ctx, "config/feature", `{"enabled":true,"percentage":10,"region":"eu"}`))
	read := get(client.Get(ctx, "config/feature"))
	watching, stop := context.WithCancel(ctx)
	defer stop()
	watch := client.Watch(watching, "config/feature", clientv3.WithRev(read.Header.Revision+1))
	show := func(value []byte, revision int64) {
		var config feature
		if err := json.Unmarshal(value, &config); err != nil {
			fmt.Printf("+%d is not valid\n", from.rel(revision))
			return
		}
		fmt.Printf("+%d %+v\n", from.rel(revision), config)
	}
	show(read.Kvs[0].Value, read.Kvs[0].ModRevision)
	get(client.Put(ctx, "config/feature", `{"enabled":`))
	get(client.Put(ctx, "config/feature", `{"enabled":false,"percentage":100,"region":"us"}`))
	get(client.Delete(ctx, "config/feature"))
	for _, event := range next(watch, 3) {
		if event.Type == clientv3.EventTypeDelete {
			fmt.Printf("+%d nothing is configured\n", from.rel(event.Kv.ModRevision))
		} else {
			show(event.Kv.Value, event.Kv.ModRevision)
		}
	}
}

func ranges(ctx context.Context, client *clientv3.Client) {
	from := start(ctx, client)
	for i, key := range []string{"r/b", "r/a", "r/c", "r/a"} {
		get(client.Put(ctx, key, fmt.Sprint(i)))
	}
	show := func(name string, options ...clientv3.OpOption) {
		answer, err := client.Get(ctx, "r/", options...)
		if err != nil {
			fmt.Printf("%s: %s\n", name, refusal(err))
			return
		}
		fmt.Printf("%s: %s (count %d, more %t)\n", name, from.kvs(answer.Kvs), answer.Count, answer.More)
	}
	prefix := clientv3.WithPrefix()
	show("prefix", prefix)
	show("limit", prefix, clientv3.WithLimit(2))
	show("count", prefix, clientv3.WithCountOnly())
	show("keys", prefix, clientv3.WithKeysOnly())
	show("serializable", prefix, clientv3.WithSerializable())
	show("by change, falling", prefix, clientv3.WithSort(clientv3.SortByModRevision, clientv3.SortDescend))
	show("by value", prefix, clientv3.WithSort(clientv3.SortByValue, clientv3.SortAscend), clientv3.WithLimit(1))
	show("created since", prefix, clientv3.WithMinCreateRev(int64(from)+2))
	show("at a revision", prefix, clientv3.WithRev(int64(from)+2))
	show("in the future", prefix, clientv3.WithRev(int64(from)+1000))
	show("first created", clientv3.WithFirstCreate()...)
	show("last key", clientv3.WithLastKey()...)
	all := get(client.Get(ctx, "r/b", clientv3.WithFromKey(), clientv3.WithLimit(2)))
	fmt.Println("from a key on:", from.kvs(all.Kvs))
	stream := get(clientv3.GetStreamToGetResponse(get(client.GetStream(ctx, "r/", prefix))))
	fmt.Printf("stream: %s (count %d)\n", from.kvs(stream.Kvs), stream.Count)
	fmt.Println("no key:", refusal(second(client.Put(ctx, "", "x"))))
	fmt.Println("too large:", refusal(second(client.Put(ctx, "r/large", strings.Repeat("x", 1600*1024)))))
	put := get(client.Put(ctx, "r/a", "new", clientv3.WithPrevKV()))
	fmt.Println("before the put:", from.kv(put.PrevKv))
	fmt.Println("value kept:", refusal(second(client.Put(ctx, "r/none", "", clientv3.WithIgnoreValue()))))
	gone := get(client.Delete(ctx, "r/", prefix, clientv3.WithPrevKV()))
	fmt.Printf("deleted %d: %s\n", gone.Deleted, from.kvs(gone.PrevKvs))
	inside := namespace.NewKV(client, "tenant/")
	get(inside.Put(ctx, "a", "1"))
	fmt.Println("namespace:", from.kvs(get(inside.Get(ctx, "", clientv3.WithPrefix())).Kvs), "is", from.kvs(get(client.Get(ctx, "tenant/a")).Kvs))
}

func second[T any](_ T, err error) error { return err }

func transactions(ctx context.Context, client *clientv3.Client) {
	from := start(ctx, client)
	create := func() *clientv3.TxnResponse {
		return get(client.Txn(ctx).
			If(clientv3.Compare(clientv3.CreateRevision("t/a"), "=", 0)).
			Then(clientv3.OpPut("t/a", "1"), clientv3.OpGet("t/a")).
			Else(clientv3.OpGet("t/a"), clientv3.OpGet("t/", clientv3.WithPrefix(), clientv3.WithCountOnly())).
			Commit())
	}
	for range 2 {
		answer := create()
		fmt.Printf("succeeded %t, +%d, %d answers\n", answer.Succeeded, from.rel(answer.Header.Revision), len(answer.Responses))
	}
	fmt.Println("found:", from.kvs(create().Responses[0].GetResponseRange().Kvs))
	fmt.Println("another value:", get(client.Txn(ctx).If(clientv3.Compare(clientv3.Value("t/a"), "!=", "1")).Commit()).Succeeded)
	every := clientv3.Compare(clientv3.Version("t/"), ">", 0).WithPrefix()
	nested := clientv3.OpTxn([]clientv3.Cmp{every}, []clientv3.Op{clientv3.OpPut("t/b", "2")}, nil)
	answer := get(client.Txn(ctx).Then(clientv3.OpPut("t/a", "3"), nested, clientv3.OpDelete("t/c")).Commit())
	fmt.Printf("nested: %t, revision +%d\n", answer.Responses[1].GetResponseTxn().Succeeded, from.rel(answer.Header.Revision))
	fmt.Println(from.kvs(get(client.Get(ctx, "t/", clientv3.WithPrefix())).Kvs))
	twice := client.Txn(ctx).Then(clientv3.OpPut("t/a", "1"), clientv3.OpPut("t/a", "2"))
	fmt.Println("twice:", refusal(second(twice.Commit())))
	many := make([]clientv3.Op, 129)
	for i := range many {
		many[i] = clientv3.OpPut(fmt.Sprintf("t/many/%d", i), "")
	}
	fmt.Println("too many:", refusal(second(client.Txn(ctx).Then(many...).Commit())))
}

// transfers moves money between accounts from many sides at once: none may be made or lost.
func transfers(ctx context.Context, client *clientv3.Client) {
	const accounts = 4
	for i := range accounts {
		get(client.Put(ctx, fmt.Sprintf("accounts/%d", i), "100"))
	}
	var all sync.WaitGroup
	for worker := range 4 {
		all.Go(func() {
			for i := range 10 {
				from, to := fmt.Sprintf("accounts/%d", (worker+i)%accounts), fmt.Sprintf("accounts/%d", (worker+i*i+1)%accounts)
				get(concurrency.NewSTM(client, func(stm concurrency.STM) error {
					if from == to {
						return nil
					}
					var a, b int
					fmt.Sscan(stm.Get(from), &a)
					fmt.Sscan(stm.Get(to), &b)
					stm.Put(from, fmt.Sprint(a-1))
					stm.Put(to, fmt.Sprint(b+1))
					return nil
				}, concurrency.WithAbortContext(ctx), concurrency.WithIsolation(concurrency.SerializableSnapshot)))
			}
		})
	}
	all.Wait()
	sum := 0
	for _, kv := range get(client.Get(ctx, "accounts/", clientv3.WithPrefix())).Kvs {
		var balance int
		fmt.Sscan(string(kv.Value), &balance)
		sum += balance
	}
	fmt.Println("sum:", sum)
}

func leases(ctx context.Context, client *clientv3.Client) {
	from := start(ctx, client)
	lease := get(client.Grant(ctx, 100))
	get(client.Put(ctx, "l/a", "1", clientv3.WithLease(lease.ID)))
	get(client.Put(ctx, "l/b", "1", clientv3.WithLease(lease.ID)))
	alive := get(client.TimeToLive(ctx, lease.ID, clientv3.WithAttachedKeys()))
	fmt.Printf("granted %d, left more than 90: %t, keys %q\n", alive.GrantedTTL, alive.TTL > 90, alive.Keys)
	fmt.Println("renewed for", get(client.KeepAliveOnce(ctx, lease.ID)).TTL)
	listed := false
	for _, one := range get(client.Leases(ctx)).Leases {
		listed = listed || one.ID == lease.ID
	}
	fmt.Println("listed:", listed)
	get(client.Revoke(ctx, lease.ID))
	fmt.Println("left:", get(client.Get(ctx, "l/", clientv3.WithPrefix())).Count, "revision", from.rel(get(client.Get(ctx, "l/")).Header.Revision))
	fmt.Println("time to live:", get(client.TimeToLive(ctx, lease.ID)).TTL)
	fmt.Println("renew:", refusal(second(client.KeepAliveOnce(ctx, lease.ID))))
	fmt.Println("revoke:", refusal(second(client.Revoke(ctx, lease.ID))))
	fmt.Println("put:", refusal(second(client.Put(ctx, "l/a", "1", clientv3.WithLease(lease.ID)))))
	fmt.Println("for ever:", refusal(second(client.Grant(ctx, 9_000_000_001))))
	// Kept alive for longer than it was granted for, then left alone.
	short := get(client.Grant(ctx, 2))
	keeping, stop := context.WithCancel(ctx)
	kept := get(client.KeepAlive(keeping, short.ID))
	get(client.Put(ctx, "l/short", "1", clientv3.WithLease(short.ID)))
	watch := client.Watch(ctx, "l/short", clientv3.WithFilterPut())
	for begun := time.Now(); time.Since(begun) < 3*time.Second; {
		if _, ok := <-kept; !ok {
			fmt.Println("NOT KEPT ALIVE")
			break
		}
	}
	fmt.Println("still there:", get(client.Get(ctx, "l/short")).Count)
	stop()
	from.show(next(watch, 1))
}

func watches(ctx context.Context, client *clientv3.Client) {
	from := start(ctx, client)
	watching, stop := context.WithCancel(ctx)
	defer stop()
	created := func(key string, options ...clientv3.OpOption) clientv3.WatchChan {
		watch := client.Watch(watching, key, append(options, clientv3.WithCreatedNotify())...)
		if first := <-watch; !first.Created {
			fmt.Println("NOT CREATED", first)
		}
		return watch
	}
	prefix := clientv3.WithPrefix()
	all := created("w/", prefix, clientv3.WithPrevKV())
	deletes := created("w/", prefix, clientv3.WithFilterPut())
	puts := created("w/", prefix, clientv3.WithFilterDelete())
	get(client.Put(ctx, "w/a", "1"))
	get(client.Put(ctx, "w/a", "2"))
	get(client.Delete(ctx, "w/a"))
	get(client.Txn(ctx).Then(clientv3.OpPut("w/b", "3"), clientv3.OpPut("w/c", "4")).Commit())
	from.show(next(all, 5))
	fmt.Println("deletes only:")
	from.show(next(deletes, 1))
	fmt.Println("puts only:")
	from.show(next(puts, 4))
	fmt.Println("from the past:")
	from.show(next(client.Watch(watching, "w/a", clientv3.WithRev(int64(from)+2)), 2))
	must(client.RequestProgress(watching))
	for response := range all {
		if response.IsProgressNotify() {
			fmt.Println("progress: +", from.rel(response.Header.Revision))
			break
		}
	}
	// One revision that does not fit a message comes in fragments; the client puts them together.
	ops := make([]clientv3.Op, 3)
	large := client.Watch(watching, "w/large/", prefix, clientv3.WithFragment())
	for i := range ops {
		ops[i] = clientv3.OpPut(fmt.Sprintf("w/large/%d", i), strings.Repeat("x", 400_000))
	}
	get(client.Txn(ctx).Then(ops...).Commit())
	fmt.Println("large:", len((<-large).Events))
}

func history(ctx context.Context, client *clientv3.Client) {
	from := start(ctx, client)
	for i := range 5 {
		get(client.Put(ctx, "h/a", fmt.Sprint(i)))
	}
	get(client.Compact(ctx, int64(from)+3, clientv3.WithCompactPhysical()))
	fmt.Println("again:", refusal(second(client.Compact(ctx, int64(from)+3))))
	fmt.Println("in the future:", refusal(second(client.Compact(ctx, int64(from)+300))))
	fmt.Println("read:", refusal(second(client.Get(ctx, "h/a", clientv3.WithRev(int64(from)+2)))))
	fmt.Println("still there:", from.kvs(get(client.Get(ctx, "h/a", clientv3.WithRev(int64(from)+3))).Kvs))
	ended := <-client.Watch(ctx, "h/a", clientv3.WithRev(int64(from)+1))
	fmt.Printf("watch: %s, canceled %t, compacted +%d\n", refusal(ended.Err()), ended.Canceled, from.rel(ended.CompactRevision))
	// A copy that is followed, as `etcdctl make-mirror` does.
	syncer := mirror.NewSyncer(client, "h/", 0)
	copies, errs := syncer.SyncBase(ctx)
	for answer := range copies {
		fmt.Println("copied:", from.kvs(answer.Kvs))
	}
	must(<-errs)
	updates := syncer.SyncUpdates(ctx)
	get(client.Delete(ctx, "h/a"))
	from.show(next(updates, 1))
}
