// Uses Consul's client for Go, with its locks and semaphores; see test_clients.py.
package main

import (
	"fmt"
	"io"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/consul/api/v2"
)

var stopping atomic.Bool

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func require(holds bool, what string) {
	if !holds {
		panic(what)
	}
}

func retry(call func() error) {
	for call() != nil {
		time.Sleep(100 * time.Millisecond)
	}
}

// session returns a session that is renewed until done is closed.
func session(client *api.Client, done chan struct{}) (id string) {
	retry(func() (err error) {
		id, _, err = client.Session().Create(&api.SessionEntry{TTL: "60s"}, nil)
		return err
	})
	go client.Session().RenewPeriodic("10s", id, nil, done)
	return id
}

func tryCalls(client *api.Client) {
	set := &api.KVTxnOp{Verb: api.KVSet, Key: "go/a", Value: []byte("1"), Flags: 1 << 63}
	ok, response, _, err := client.Txn().Txn(api.TxnOps{{KV: set}}, nil)
	require(err == nil && ok && response.Results[0].KV.Flags == 1<<63, "a transaction")
	absent := &api.KVTxnOp{Verb: api.KVCheckNotExists, Key: "go/a"}
	ok, response, _, err = client.Txn().Txn(api.TxnOps{{KV: absent}}, nil)
	require(err == nil && !ok && len(response.Errors) == 1, "a failed transaction")

	lock := must(client.LockKey("go/lock"))
	lost := must(lock.Lock(nil))
	other := must(client.LockOpts(&api.LockOptions{Key: "go/lock", LockTryOnce: true, LockWaitTime: time.Millisecond}))
	require(must(other.Lock(nil)) == nil, "two hold the lock")
	pair, _, _ := client.KV().Get("go/lock", nil)
	must(client.Session().Destroy(pair.Session, nil))
	<-lost
}

func count(client *api.Client, done chan struct{}) {
	kv, id := client.KV(), session(client, done)
	for !stopping.Load() {
		options := &api.LockOptions{Key: "lock", Session: id, LockDelay: time.Millisecond}
		if _, err := must(client.LockOpts(options)).Lock(nil); err != nil {
			time.Sleep(100 * time.Millisecond)
			continue
		}
		var pair *api.KVPair
		retry(func() (err error) { pair, _, err = kv.Get("counter", nil); return err })
		pair.Value = []byte(strconv.Itoa(must(strconv.Atoi(string(pair.Value))) + 1))
		retry(func() error { _, err := kv.Put(pair, nil); return err })
		fmt.Println(string(pair.Value))
		// As Unlock does, which can't be repeated after an error.
		held := &api.KVPair{Key: "lock", Session: id, Flags: api.LockFlagValue}
		retry(func() error { _, _, err := kv.Release(held, nil); return err })
	}
	retry(func() error { _, err := client.Session().Destroy(id, nil); return err })
}

var inside, entered atomic.Int32

func share(client *api.Client, done chan struct{}) {
	for !stopping.Load() {
		id := session(client, done)
		semaphore := must(client.SemaphoreOpts(&api.SemaphoreOptions{Prefix: "slots", Limit: 2, Session: id}))
		if _, err := semaphore.Acquire(nil); err == nil {
			require(inside.Add(1) <= 2, "three hold the semaphore")
			entered.Add(1)
			time.Sleep(50 * time.Millisecond)
			inside.Add(-1)
			semaphore.Release()
		}
		retry(func() error { _, err := client.Session().Destroy(id, nil); return err })
	}
}

func main() {
	client := must(api.NewClient(api.DefaultConfig()))
	tryCalls(client)
	var workers sync.WaitGroup
	done := make(chan struct{})
	for _, work := range []func(*api.Client, chan struct{}){count, count, count, share, share, share, share} {
		workers.Add(1)
		go func() { defer workers.Done(); work(client, done) }()
	}
	io.ReadAll(os.Stdin)
	stopping.Store(true)
	workers.Wait()
	require(entered.Load() > 4, "the semaphore was hardly used")
}
