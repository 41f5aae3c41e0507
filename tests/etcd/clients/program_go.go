// The official client of etcd for Go: run as `program_go HOST:PORT,…`; exchanges lines with its parent process.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

func report(name string, value any) {
	line, err := json.Marshal(map[string]any{name: value})
	check(err)
	fmt.Println(string(line))
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), 60*time.Second)
	defer cancel()
	client, err := clientv3.New(clientv3.Config{Endpoints: strings.Split(os.Args[1], ","), RejectOldCluster: true})
	check(err)
	defer client.Close()
	keys(ctx, client)
	stream(ctx, client)
	lock(ctx, client)
	compaction(ctx, client)
	watch := client.Watch(clientv3.WithRequireLeader(ctx), "/k/w", clientv3.WithPrefix())
	seen := make(chan []string)
	go func() { seen <- follow(watch) }()
	write(ctx, client)
	report("seen", <-seen)
}

func keys(ctx context.Context, client *clientv3.Client) {
	_, err := client.Put(ctx, "/k/a", "1")
	check(err)
	found, err := client.Get(ctx, "/k/a")
	check(err)
	report("got", string(found.Kvs[0].Value))
	same := clientv3.Compare(clientv3.Value("/k/a"), "=", "1")
	done, err := client.Txn(ctx).If(same).Then(clientv3.OpPut("/k/b", "2"), clientv3.OpGet("/k/b")).Commit()
	check(err)
	report("txn", done.Succeeded)
	report("read", string(done.Responses[1].GetResponseRange().Kvs[0].Value))
	lease, err := client.Grant(ctx, 30)
	check(err)
	_, err = client.Put(ctx, "/k/l", "x", clientv3.WithLease(lease.ID))
	check(err)
	left, err := client.TimeToLive(ctx, lease.ID, clientv3.WithAttachedKeys())
	check(err)
	report("granted", left.GrantedTTL)
	report("keys", []string{string(left.Keys[0])})
	_, err = client.Revoke(ctx, lease.ID)
	check(err)
	found, err = client.Get(ctx, "/k/l")
	check(err)
	report("gone", len(found.Kvs) == 0)
}

func stream(ctx context.Context, client *clientv3.Client) {
	parts, err := client.GetStream(ctx, "/k/", clientv3.WithPrefix())
	check(err)
	found, err := clientv3.GetStreamToGetResponse(parts)
	check(err)
	report("streamed", []any{string(found.Kvs[0].Key), string(found.Kvs[1].Value), found.Count, found.Header.Revision > 2})
}

func lock(ctx context.Context, client *clientv3.Client) {
	holder, err := concurrency.NewSession(client, concurrency.WithTTL(10))
	check(err)
	check(concurrency.NewMutex(holder, "name").Lock(ctx))
	other, err := concurrency.NewSession(client, concurrency.WithTTL(10))
	check(err)
	report("locked", concurrency.NewMutex(other, "name").TryLock(ctx) == concurrency.ErrLocked)
	check(holder.Close())
	check(other.Close())
}

func compaction(ctx context.Context, client *clientv3.Client) {
	_, err := client.Put(ctx, "/k/compacted", "1")
	check(err)
	last, err := client.Put(ctx, "/k/compacted", "2")
	check(err)
	_, err = client.Compact(ctx, last.Header.Revision)
	check(err)
	next := <-client.Watch(ctx, "/k/compacted", clientv3.WithRev(compacted(ctx, client, last.Header.Revision-1)))
	report("compacted", string(next.Events[0].Kv.Value))
}

// compacted returns the revision from which a watch can start, when one from the given revision no longer can. Calls go
// to all nodes, and each compacts when it applies the command: one that has not yet done so still serves the revision.
func compacted(ctx context.Context, client *clientv3.Client, revision int64) int64 {
	for {
		once, cancel := context.WithCancel(ctx)
		first, open := <-client.Watch(once, "/k/compacted", clientv3.WithRev(revision))
		cancel()
		if !open {
			panic("the watch ended without a reply")
		}
		if first.CompactRevision != 0 {
			return first.CompactRevision
		}
	}
}

func follow(watch clientv3.WatchChan) []string {
	seen := []string{}
	for response := range watch {
		check(response.Err())
		for _, event := range response.Events {
			seen = append(seen, string(event.Kv.Key))
		}
		if len(seen) == 20 {
			break
		}
	}
	return seen
}

func write(ctx context.Context, client *clientv3.Client) {
	for number := 0; number < 20; number++ {
		if number == 10 {
			report("half", true)
			bufio.NewReader(os.Stdin).ReadString('\n')
		}
		for {
			once, cancel := context.WithTimeout(ctx, 5*time.Second)
			_, err := client.Put(once, fmt.Sprintf("/k/w%02d", number), "x")
			cancel()
			if err == nil {
				break
			}
			time.Sleep(100 * time.Millisecond)
		}
	}
}
