// Command oldgrpc uses the client of etcd 3.4 with grpc-go 1.26, and fails on a wrong answer.
package main

import (
	"context"
	"log"
	"os"
	"strings"
	"time"

	"go.etcd.io/etcd/clientv3"
	"go.etcd.io/etcd/pkg/transport"
)

func main() {
	log.SetFlags(log.Lshortfile)
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	config := clientv3.Config{Endpoints: []string{os.Getenv("ENDPOINT")}, Context: ctx, DialTimeout: 10 * time.Second}
	if strings.HasPrefix(config.Endpoints[0], "https:") {
		config.TLS = must(transport.TLSInfo{TrustedCAFile: os.Getenv("CACERT")}.ClientConfig())
		config.Username, config.Password = os.Getenv("USERNAME"), os.Getenv("PASSWORD")
	}
	c := must(clientv3.New(config))

	must(c.Put(ctx, "old/key", "one"))
	if got := must(c.Get(ctx, "old/key")); len(got.Kvs) != 1 || string(got.Kvs[0].Value) != "one" {
		log.Fatal("get: ", got)
	}

	watch := c.Watch(ctx, "old/watched", clientv3.WithCreatedNotify())
	if created := <-watch; !created.Created {
		log.Fatal("watch: ", created, created.Err())
	}
	must(c.Put(ctx, "old/watched", "seen"))
	if seen := <-watch; seen.Err() != nil || len(seen.Events) != 1 || string(seen.Events[0].Kv.Value) != "seen" {
		log.Fatal("watch: ", seen, seen.Err())
	}

	lease := must(c.Grant(ctx, 10)).ID
	must(c.Put(ctx, "old/leased", "here", clientv3.WithLease(lease)))
	if kept := must(c.KeepAliveOnce(ctx, lease)); kept.TTL != 10 {
		log.Fatal("keepalive: ", kept)
	}
	must(c.Revoke(ctx, lease))
	if got := must(c.Get(ctx, "old/leased")); len(got.Kvs) != 0 {
		log.Fatal("get after revoke: ", got)
	}
}

// must returns v. After an error, it ends the program and names the caller's line.
func must[V any](v V, err error) V {
	if err != nil {
		_ = log.Output(2, err.Error()) // the exit code reports the failure too
		os.Exit(1)
	}
	return v
}
