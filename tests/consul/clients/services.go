// Uses the services of Consul's client for Go; see test_service_clients.py.
package main

import (
	"fmt"
	"io"
	"os"
	"sync/atomic"
	"time"

	"github.com/hashicorp/consul/api/v2"
)

func must(err error) {
	if err != nil {
		panic(err)
	}
}

func main() {
	client, err := api.NewClient(api.DefaultConfig())
	must(err)
	agent := client.Agent()
	must(agent.ServiceRegister(&api.AgentServiceRegistration{
		Name: "Order_Service", ID: "h:1", Port: 81, Tags: []string{"secure=false"},
		Check: &api.AgentServiceCheck{TTL: "60s"},
	}))
	must(agent.EnableServiceMaintenance("h:1", "why"))
	_, health, err := agent.AgentHealthServiceByID("h:1")
	must(err)
	must(agent.DisableServiceMaintenance("h:1"))
	services, err := agent.ServicesWithFilter(`"secure=false" in Tags`)
	must(err)
	listed, _, err := client.Catalog().Service("order_service", "", nil)
	must(err)
	if health.AggregatedStatus != api.HealthMaint || services["h:1"].Port != 81 || listed[0].ServicePort != 81 {
		panic("the service is not as it was registered")
	}
	var stopping atomic.Bool
	go func() {
		io.Copy(io.Discard, os.Stdin)
		stopping.Store(true)
	}()
	options := &api.QueryOptions{WaitTime: 100 * time.Millisecond}
	for !stopping.Load() {
		if agent.UpdateTTL("service:h:1", "fine", api.HealthPassing) != nil {
			time.Sleep(100 * time.Millisecond)
		} else if found, meta, err := client.Health().Service("order_service", "", true, options); err == nil {
			options.WaitIndex = meta.LastIndex
			fmt.Println(len(found))
		}
	}
	must(agent.ServiceDeregister("h:1"))
}
