package admin

import (
	"strings"
	"testing"

	"github.com/coordd/coordd/recipes/internal/keys"
)

// A prefix stands for exactly the names whose keys in etcd's layout begin with it.
func TestKeyPrefixes(t *testing.T) {
	names := []string{"shop", "shop/", "shop/a", "shop/a/b", "shop2", "shop-a", "shop%2F", "shop%", "sho", "/", "/shop", "/shop/a", "ü/", "ü/a", "\xff"}
	for _, prefix := range names {
		for _, name := range names {
			for _, kind := range Kinds() {
				got := KindListing{Kind: kind, Prefixes: KeyPrefixes(prefix)}.Covers(name)
				if want := strings.HasPrefix(keys.EtcdPath(name), prefix); got != want {
					t.Errorf("the prefix %q covers the %s %q: %t, want %t", prefix, kind.Name, name, got, want)
				}
			}
		}
	}
}
