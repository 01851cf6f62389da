package recipes

import (
	"cmp"
	"context"
	"os"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/connection"
	"github.com/coordd/coordd/recipes/credentials"
)

// Connect returns a client for the folder dir, which `coordctl credentials new` has made. It waits until it has logged
// in, or ctx ends; after that, ctx has no effect. If it must wait, it logs why with [log/slog.Default]. A wrong password
// or CA is an error. The caller closes the client.
//
// If dir is "", the environment variable COORDD_CREDENTIALS names the folder. Without that variable, the client is for
// a store without users at 127.0.0.1:2379.
//
// The client follows a renewed password and CA, and its calls wait up to 30 s for a new password to reach the folder.
// Package [connection] has other ways to log in, and other settings.
func Connect(ctx context.Context, dir string) (*clientv3.Client, error) {
	return connection.Open(ctx, nil, connection.Identity{Folder: cmp.Or(dir, os.Getenv(credentials.Variable))})
}
