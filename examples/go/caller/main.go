// Follows the service "web", and calls one of its instances every second: go run ./caller
package main

import (
	"encoding/json"
	"fmt"
	"io"
	"log"
	"math/rand"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"example/cluster"
)

var endpoints atomic.Pointer[[]string]

func follow() error {
	var revision int64
	return cluster.Events("GET", "/api/v1/endpoints/web", nil, func(event string, data []byte) {
		var list struct {
			Revision  int64
			Stale     bool
			Endpoints []struct {
				Address string
				Port    json.Number
			}
		}
		if event == "endpoints" && json.Unmarshal(data, &list) == nil {
			if list.Stale && list.Revision <= revision {
				return
			}
			revision = list.Revision
			var found []string
			for _, each := range list.Endpoints {
				found = append(found, net.JoinHostPort(each.Address, each.Port.String()))
			}
			endpoints.Store(&found)
			fmt.Println("endpoints:", strings.Join(found, " "))
		}
	})
}

func main() {
	go func() { log.Fatal(follow()) }()

	client := http.Client{Timeout: time.Second}
	for range time.Tick(time.Second) {
		known := endpoints.Load()
		if known == nil || len(*known) == 0 {
			continue
		}
		response, err := client.Get("http://" + (*known)[rand.Intn(len(*known))])
		if err != nil {
			log.Println(err)
			continue
		}
		text, _ := io.ReadAll(response.Body)
		response.Body.Close()
		fmt.Println(string(text))
	}
}
