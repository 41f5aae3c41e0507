// Holds a lock, watches a key and prints its values. Run as `long_running URL,URL,… NAME PASSWORD`.
package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func main() {
	files := transport.TLSInfo{TrustedCAFile: "ca.pem", CertFile: "user-shop.pem", KeyFile: "user-shop.key"}
	tls, err := files.ClientConfig()
	check(err)
	client, err := clientv3.New(clientv3.Config{
		Endpoints: strings.Split(os.Args[1], ","), TLS: tls, Username: "ann", Password: os.Args[3],
		DialKeepAliveTime: 10 * time.Second, DialKeepAliveTimeout: 3 * time.Second,
	})
	check(err)
	session, err := concurrency.NewSession(client, concurrency.WithTTL(30))
	check(err)
	check(concurrency.NewMutex(session, "/shop/locks/"+os.Args[2]).Lock(context.Background()))
	for reply := range client.Watch(context.Background(), "/shop/mode", clientv3.WithRev(1)) {
		for _, event := range reply.Events {
			fmt.Println(string(event.Kv.Value))
		}
	}
}
