package admin

import (
	"context"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/places"
)

// Break is recipes.Session.Break for the place with this key and create revision, in the name of any holder. It needs no
// session. If kv is a client with several endpoints, Break sends its requests as recipes.Hedge does.
func Break(ctx context.Context, kv clientv3.KV, key string, revision int64, by recipes.Holder) error {
	return places.NewEditor(kv).Break(ctx, key, revision, keys.Holder(by))
}
