package elected

import (
	"context"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/slots"
)

const listTimeout = 5 * time.Second

// Connector returns a Connect for a [Request]. Only one goroutine may call that.
//
// A folder of credentials names all members, but the secret alone leads only to the one on this machine. A service must outlast
// that member, so such a client also gets the members that the cluster has listed last.
func Connector(c slots.ClientConfig) func() (*clientv3.Client, error) {
	if c.SecretFile == "" || len(c.Endpoints) != 1 {
		return func() (*clientv3.Client, error) { return slots.NewClient(c) }
	}
	given := c.Endpoints[0]
	return func() (*clientv3.Client, error) {
		listed, err := listEndpoints(c)
		if err != nil {
			return nil, err
		}
		c.Endpoints = slices.Compact(slices.Sorted(slices.Values(append(listed, given))))
		return slots.NewClient(c)
	}
}

// listEndpoints returns the client URLs of the members that have TLS.
func listEndpoints(c slots.ClientConfig) (urls []string, err error) {
	client, err := slots.NewClient(c)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), listTimeout)
	defer cancel()
	list, err := client.MemberList(ctx)
	if err != nil {
		return nil, err
	}
	for _, m := range list.Members {
		urls = append(urls, m.ClientURLs...)
	}
	return slices.DeleteFunc(urls, func(url string) bool { return !strings.HasPrefix(url, "https://") }), nil
}
