// An instance of the service "web", which is listed for as long as it runs: go run ./service ID
package main

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"

	"example/cluster"
)

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: service ID")
	}
	id := os.Args[1]
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		log.Fatal(err)
	}
	go http.Serve(listener, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, "hello from ", id)
	}))

	own := listener.Addr().(*net.TCPAddr)
	instance, _ := json.Marshal(map[string]any{"address": own.IP, "port": own.Port, "run": rand.Text()})
	err = cluster.Events("POST", "/api/v1/services/web/"+id+"/hold", instance, func(event string, data []byte) {
		fmt.Println(event, string(data))
	})
	log.Fatal(err)
}
