// Holds a lock, watches a key and prints its values. Run as `long_running HOST:PORT NAME`.
package main

import (
	"context"
	"fmt"
	"os"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func main() {
	client, err := clientv3.New(clientv3.Config{Endpoints: os.Args[1:2], Username: "ann", Password: "top"})
	check(err)
	session, err := concurrency.NewSession(client, concurrency.WithTTL(15))
	check(err)
	check(concurrency.NewMutex(session, "/a/locks/"+os.Args[2]).Lock(context.Background()))
	for reply := range client.Watch(context.Background(), "/a/mode", clientv3.WithRev(1)) {
		for _, event := range reply.Events {
			fmt.Println(string(event.Kv.Value))
		}
	}
}
