// An instance of the service "web", which is listed for as long as it runs: go run ./service ID
package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"sync/atomic"
	"syscall"
	"time"

	"example/cluster"
)

// With its session, this program leaves a newer one with the same id alone when it stops.
var session atomic.Pointer[string]

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: service ID")
	}
	id := os.Args[1]
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		log.Fatal(err)
	}
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, "hello from ", id)
	})}
	go server.Serve(listener)
	stop := make(chan os.Signal, 1)
	signal.Notify(stop, syscall.SIGTERM, os.Interrupt)

	own := listener.Addr().(*net.TCPAddr)
	instance, _ := json.Marshal(map[string]any{"address": own.IP, "port": own.Port, "run": rand.Text()})
	path := "/api/v1/services/web/" + id
	go func() {
		log.Fatal(cluster.Events("POST", path+"/hold", instance, func(event string, data []byte) {
			var held struct{ Session string }
			if event == "registered" && json.Unmarshal(data, &held) == nil {
				session.Store(&held.Session)
			}
			fmt.Println(event, string(data))
		}))
	}()

	<-stop
	if session.Load() == nil {
		return
	}
	cluster.Send("POST", path+"/state?session="+*session.Load(), `{"state": "draining"}`)
	time.Sleep(time.Second) // until callers have the new list
	limit, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	server.Shutdown(limit)
	cluster.Send("DELETE", path+"?session="+*session.Load(), "")
}
