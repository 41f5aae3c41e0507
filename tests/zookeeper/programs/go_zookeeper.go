// Uses go-zookeeper while nodes fail. See Program in faults.py.
package main

import (
	"bufio"
	"errors"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/go-zookeeper/zk"
)

var open = zk.WorldACL(zk.PermAll)

func require(holds bool, what ...any) {
	if !holds {
		log.Fatalln(what...)
	}
}

// Repeats a call until it is answered; `also` is the error that an earlier attempt may cause.
func retry(also error, call func() error) {
	for attempt := 0; ; attempt++ {
		err := call()
		if err == nil || attempt > 0 && err == also {
			return
		}
		var network interface{ Timeout() bool }
		require(err == zk.ErrConnectionClosed || err == zk.ErrNoServer || errors.As(err, &network), err)
		time.Sleep(50 * time.Millisecond)
	}
}

func connect(servers []string) *zk.Conn {
	client, _, err := zk.Connect(servers, 40*time.Second)
	require(err == nil, err)
	retry(nil, func() error { return client.AddAuth("digest", []byte("ann:secret")) })
	return client
}

func main() {
	servers := strings.Split(os.Args[1], ",")
	client, other := connect(servers), connect(servers)
	_, err := client.Multi(
		&zk.CreateRequest{Path: "/go", Acl: zk.DigestACL(zk.PermAll, "ann", "secret")},
		&zk.CreateRequest{Path: "/go/alive", Acl: open, Flags: zk.FlagEphemeral},
	)
	require(err == nil, err)
	lock := zk.NewLock(client, "/lock", open)
	require(lock.Lock() == nil && lock.Unlock() == nil, "the lock")
	stats, ok := zk.FLWSrvr(servers, time.Minute)
	require(ok && stats[0].NodeCount > 0 && stats[0].Mode != zk.ModeUnknown, "srvr", stats[0])
	clients, ok := zk.FLWCons(servers, time.Minute)
	require(ok, "cons", clients)

	// Each watch is set before a fault, and fires after it.
	var events <-chan zk.Event
	watch := func() (data []byte, stat *zk.Stat) {
		retry(nil, func() (err error) { _, err = other.Sync("/go"); return })
		retry(nil, func() (err error) { data, stat, events, err = other.GetW("/go"); return })
		return
	}
	watch()
	input := bufio.NewScanner(os.Stdin)
	for version := int32(0); input.Scan(); version++ {
		text := fmt.Sprint(version)
		retry(zk.ErrBadVersion, func() (err error) { _, err = client.Set("/go", []byte(text), version); return })
		event := <-events
		require(event.Type == zk.EventNodeDataChanged && event.Path == "/go", event)
		data, stat := watch()
		require(string(data) == text && stat.Version == version+1, data, stat)
		fmt.Println("progress")
	}
	_, stat, err := other.Get("/go/alive")
	require(err == nil && stat.EphemeralOwner == client.SessionID(), "the session was lost", err)
	_, _, events, _ = other.ChildrenW("/go")
	client.Close()
	require((<-events).Type == zk.EventNodeChildrenChanged, "the end of the session")
	fmt.Println("ok")
}
