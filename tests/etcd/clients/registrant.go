// Serves gRPC's health service, and registers in etcd as the documentation of a framework shows.
// Arguments: the framework, the address to listen on, and the endpoints of etcd.
package main

import (
	"context"
	"fmt"
	"net"
	"os"
	"strings"
	"time"

	kit "github.com/go-kit/kit/sd/etcdv3"
	"github.com/go-kit/log"
	"github.com/zeromicro/go-zero/core/conf"
	"github.com/zeromicro/go-zero/zrpc"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/naming/endpoints"
	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"
)

const goZeroConfig = `
Name: pay.rpc
ListenOn: %s
Etcd:
  Hosts: [%s]
  Key: pay.rpc
DevServer:
  Enabled: false
`

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func main() {
	framework, address, hosts := os.Args[1], os.Args[2], os.Args[3:]
	ctx := context.Background()
	if framework == "go-zero" {
		var config zrpc.RpcServerConf
		text := fmt.Sprintf(goZeroConfig, address, strings.Join(hosts, ", "))
		must(0, conf.LoadFromYamlBytes([]byte(text), &config))
		zrpc.MustNewServer(config, func(*grpc.Server) {}).Start()
		return
	}
	listener := must(net.Listen("tcp", address))
	if framework == "go-kit" {
		client := must(kit.NewClient(ctx, hosts, kit.ClientOptions{}))
		service := kit.Service{
			Key:   "/kit/stock/" + address,
			Value: "grpc://" + address,
			TTL:   kit.NewTTLOption(3*time.Second, 10*time.Second),
		}
		kit.NewRegistrar(client, service, log.NewNopLogger()).Register()
	} else {
		client := must(clientv3.New(clientv3.Config{Endpoints: hosts}))
		lease := must(client.Grant(ctx, 10)).ID
		manager := must(endpoints.NewManager(client, "grpc/orders"))
		endpoint := endpoints.Endpoint{Addr: address}
		must(0, manager.AddEndpoint(ctx, "grpc/orders/"+address, endpoint, clientv3.WithLease(lease)))
		renewals := must(client.KeepAlive(ctx, lease))
		go func() {
			for range renewals {
			}
		}()
	}
	server := grpc.NewServer()
	grpc_health_v1.RegisterHealthServer(server, health.NewServer())
	must(0, server.Serve(listener))
}
