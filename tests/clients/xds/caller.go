// A caller with grpc-go; see caller.py.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	_ "google.golang.org/grpc/xds"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

func main() {
	channel, err := grpc.NewClient(os.Args[1], grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		log.Fatal(err)
	}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		timeout, _ := time.ParseDuration(lines.Text() + "ms")
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		var reply wrapperspb.StringValue
		if err := channel.Invoke(ctx, "/test.Instance/Name", &wrapperspb.StringValue{}, &reply); err != nil {
			fmt.Printf("!%d %q\n", status.Code(err), err)
		} else {
			fmt.Println(reply.Value)
		}
		cancel()
	}
}
