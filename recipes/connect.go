package recipes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/connection"
	"github.com/coordd/coordd/recipes/credentials"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// Connect returns a client for the credentials in dir, which `coordctl credentials new` has made. It waits until it has logged
// in, or ctx ends; after that, ctx has no effect. If it must wait, it logs why with [log/slog.Default]. A wrong password
// or CA is an error. The caller closes the client.
//
// If dir is "", the environment variable COORDD_CREDENTIALS names the directory. Without that variable, the client is for
// a store without users at 127.0.0.1:2379.
//
// The client follows a renewed password and CA, and its calls wait up to 30 s for a new password to reach the directory.
//
// To connect to an address, such as that of an existing etcd or of a container, or to log in another way, use [connection.Open].
func Connect(ctx context.Context, dir string) (*clientv3.Client, error) {
	dir = cmp.Or(dir, os.Getenv(credentials.Variable))
	client, err := connection.Open(ctx, nil, connection.Identity{Folder: dir})

	looksLikeAddress := strings.Contains(dir, ":") && !filepath.IsAbs(dir)
	if errors.Is(err, fs.ErrNotExist) && looksLikeAddress {
		return nil, fmt.Errorf("recipes: Connect takes a credentials directory; to connect to an address, "+
			"call connection.Open(ctx, %#v, connection.Identity{}): %w", strings.Split(dir, ","), err)
	}
	return client, err
}

// Hedge sends a request of your own so that no degraded member stops it. If the client has several endpoints, Hedge calls
// send again while earlier calls are unanswered, or when a member is unavailable or busy. It returns the first answer, after it
// has cancelled the other calls and they have returned.
//
// The request must be safe to repeat: the store can apply each copy, also after Hedge has returned.
func Hedge[T any](ctx context.Context, client *clientv3.Client, send func(context.Context) (T, error)) (T, error) {
	return txn.Hedge(ctx, client, send)
}
