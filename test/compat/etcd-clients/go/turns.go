package main

import (
	"bufio"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"sync"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

func mutex(ctx context.Context, client *clientv3.Client) {
	var all sync.WaitGroup
	holders, most, turns := 0, 0, 0
	for range 4 {
		all.Go(func() {
			session := get(concurrency.NewSession(client, concurrency.WithTTL(30)))
			defer session.Close()
			lock := concurrency.NewMutex(session, "mutex")
			for range 3 {
				must(lock.Lock(ctx))
				holders++
				turns++
				most = max(most, holders)
				holders--
				must(lock.Unlock(ctx))
			}
		})
	}
	all.Wait()
	fmt.Printf("%d turns, at most %d at a time\n", turns, most)
	one, other := get(concurrency.NewSession(client)), get(concurrency.NewSession(client))
	held := concurrency.NewMutex(one, "mutex")
	must(held.Lock(ctx))
	fmt.Println("taken:", errors.Is(concurrency.NewMutex(other, "mutex").TryLock(ctx), concurrency.ErrLocked))
	fmt.Println("guarded:", get(client.Txn(ctx).If(held.IsOwner()).Then(clientv3.OpPut("guarded", "1")).Commit()).Succeeded)
	must(one.Close())
	fmt.Println("guarded after the session's end:", get(client.Txn(ctx).If(held.IsOwner()).Commit()).Succeeded)
	must(other.Close())
}

// beContender runs one command of a mutex for each line of its input, and prints one line when the command has finished.
func beContender(ctx context.Context, client *clientv3.Client, name string) {
	session := get(concurrency.NewSession(client))
	lock := concurrency.NewMutex(session, name)
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		switch input.Text() {
		case "lock":
			must(lock.Lock(ctx))
			fmt.Println(get(client.Get(ctx, lock.Key())).Kvs[0].CreateRevision)
		case "try":
			fmt.Println(refusal(lock.TryLock(ctx)))
		case "unlock":
			fmt.Println(refusal(lock.Unlock(ctx)))
		}
	}
	must(session.Close())
}

const office = "office"

// beCandidate campaigns, says that it leads, and does nothing more until it is killed or its input ends.
func beCandidate(ctx context.Context, client *clientv3.Client, name string) {
	session := get(concurrency.NewSession(client, concurrency.WithTTL(2)))
	must(concurrency.NewElection(session, office).Campaign(ctx, name))
	fmt.Println(name)
	io.Copy(io.Discard, os.Stdin)
	must(session.Close())
}

// candidate starts one as a process of its own.
func candidate(name string) (*exec.Cmd, *bufio.Reader, io.Closer) {
	process := exec.Command(get(os.Executable()), "candidate", name)
	process.Stderr = os.Stderr
	input, output := get(process.StdinPipe()), get(process.StdoutPipe())
	must(process.Start())
	return process, bufio.NewReader(output), input
}

func election(ctx context.Context, client *clientv3.Client) {
	session := get(concurrency.NewSession(client, concurrency.WithTTL(30)))
	watching, stop := context.WithCancel(ctx)
	defer stop()
	mine := concurrency.NewElection(session, office)
	_, err := mine.Leader(ctx)
	fmt.Println("nobody yet:", errors.Is(err, concurrency.ErrElectionNoLeader))
	leaders := mine.Observe(watching)
	first, said, _ := candidate("a")
	fmt.Print("leads: ", get(said.ReadString('\n')))
	fmt.Printf("observed: %s\n", (<-leaders).Kvs[0].Value)
	second, waiting, end := candidate("b")
	for get(client.Get(ctx, office+"/", clientv3.WithPrefix())).Count < 2 {
	}
	must(first.Process.Kill())
	first.Wait()
	fmt.Print("after its crash: ", get(waiting.ReadString('\n')))
	fmt.Printf("observed: %s\n", (<-leaders).Kvs[0].Value)
	// The one that crashed comes back and campaigns again; its turn comes when the other resigns.
	again, said, bye := candidate("a")
	for get(client.Get(ctx, office+"/", clientv3.WithPrefix())).Count < 2 {
	}
	must(end.Close())
	must(second.Wait())
	fmt.Print("back: ", get(said.ReadString('\n')))
	fmt.Printf("observed: %s\n", (<-leaders).Kvs[0].Value)
	must(bye.Close())
	must(again.Wait())
	must(mine.Campaign(ctx, "c"))
	must(mine.Proclaim(ctx, "c, again"))
	fmt.Printf("proclaimed: %s\n", get(mine.Leader(ctx)).Kvs[0].Value)
	must(mine.Resign(ctx))
	must(session.Close())
	fmt.Println("left:", get(client.Get(ctx, office, clientv3.WithPrefix())).Count)
}

func maintenance(ctx context.Context, client *clientv3.Client) {
	members := get(client.MemberList(ctx)).Members
	named := 0
	for _, member := range members {
		if member.Name != "" && len(member.ClientURLs) > 0 && len(member.PeerURLs) > 0 && !member.IsLearner {
			named++
		}
	}
	fmt.Println("every member has a name and addresses:", named == len(members))
	must(client.Sync(ctx))
	get(client.Put(ctx, "after/sync", "1"))
	endpoint := client.Endpoints()[0]
	hash, again := get(client.HashKV(ctx, endpoint, 0)), get(client.HashKV(ctx, endpoint, 0))
	fmt.Println("same hash:", hash.Hash == again.Hash && hash.Hash != 0)
	fmt.Println("alarms:", len(get(client.AlarmList(ctx)).Alarms))
	get(client.Defragment(ctx, endpoint))
	snapshot := get(client.SnapshotWithVersion(ctx))
	content := get(io.ReadAll(snapshot.Snapshot))
	data, sum := content[:len(content)-sha256.Size], content[len(content)-sha256.Size:]
	fmt.Println("snapshot: whole:", sha256.Sum256(data) == [sha256.Size]byte(sum), "pages:", len(data)%512 == 0)
	fmt.Println("no such member:", refusal(second(client.MemberRemove(ctx, 1))))
	fmt.Println("no such member:", refusal(second(client.MoveLeader(ctx, 1))))
	fmt.Println("users:", get(client.AuthStatus(ctx)).Enabled)
	fmt.Println("password:", refusal(second(client.Authenticate(ctx, "root", "secret"))))
}

