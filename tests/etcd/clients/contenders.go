// Two clients for each recipe of etcd's client for Go. See tests/cluster/test_restored_clients.py.
package main

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

// Calls `acquire` until it succeeds, holds until the session ends, and starts over with a new session.
func contend(recipe string, acquire func(context.Context, *concurrency.Session) error) {
	ttl, _ := strconv.Atoi(os.Args[2])
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{os.Args[1]}})
	if err != nil {
		panic(err)
	}
	for {
		session, err := concurrency.NewSession(client, concurrency.WithTTL(ttl))
		if err != nil {
			continue
		}
		alive := session.Ctx()
		for alive.Err() == nil && acquire(alive, session) != nil {
			time.Sleep(200 * time.Millisecond)
		}
		if alive.Err() == nil && recipe != "" {
			fmt.Println("+", recipe)
			<-session.Done()
			fmt.Println("-", recipe)
		}
		<-session.Done()
	}
}

func main() {
	for _, name := range []string{"a", "b"} {
		go contend("mutex", func(alive context.Context, session *concurrency.Session) error {
			return concurrency.NewMutex(session, "/etcd/mutex").Lock(alive)
		})
		go contend("election", func(alive context.Context, session *concurrency.Session) error {
			return concurrency.NewElection(session, "/etcd/election").Campaign(alive, name)
		})
		go contend("", func(alive context.Context, session *concurrency.Session) error {
			_, err := session.Client().Put(alive, "/etcd/group/"+name, "", clientv3.WithLease(session.Lease()))
			return err
		})
	}
	select {}
}
