// Two clients for each recipe of Consul's client for Go. See tests/cluster/test_restored_clients.py.
package main

import (
	"fmt"
	"os"
	"time"

	"github.com/hashicorp/consul/api/v2"
)

// Holds what `acquire` returns until it is lost, and then asks for it again.
func contend(recipe string, acquire func() (<-chan struct{}, func() error, error)) {
	for ; ; time.Sleep(200 * time.Millisecond) {
		if lost, release, err := acquire(); err == nil {
			fmt.Println("+", recipe)
			<-lost
			fmt.Println("-", recipe)
			release()
		}
	}
}

func main() {
	client, err := api.NewClient(&api.Config{Address: os.Args[1]})
	if err != nil {
		panic(err)
	}
	ttl := os.Args[2] + "s"
	for range 2 {
		go contend("lock", func() (<-chan struct{}, func() error, error) {
			lock, _ := client.LockOpts(&api.LockOptions{Key: "consul/lock", SessionTTL: ttl, LockDelay: time.Second})
			lost, err := lock.Lock(nil)
			return lost, lock.Unlock, err
		})
		go contend("semaphore", func() (<-chan struct{}, func() error, error) {
			slot, _ := client.SemaphoreOpts(&api.SemaphoreOptions{Prefix: "consul/semaphore", Limit: 1, SessionTTL: ttl})
			lost, err := slot.Acquire(nil)
			return lost, slot.Release, err
		})
	}
	select {}
}
