package recipes

import (
	"slices"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	clientv3 "go.etcd.io/etcd/client/v3"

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

func TestReadablePrefixes(t *testing.T) {
	permit := func(kind authpb.Permission_Type, prefix string) *authpb.Permission {
		return &authpb.Permission{PermType: kind, Key: []byte(prefix), RangeEnd: []byte(clientv3.GetPrefixRangeEnd(prefix))}
	}
	got := readablePrefixes([]*authpb.Permission{
		permit(authpb.Permission_READ, "/k/one/"),
		permit(authpb.Permission_READ, "/k/a%2Fnested"),
		permit(authpb.Permission_READWRITE, "/k/a%2F"),
		permit(authpb.Permission_READ, "/k/a%2F"),
		permit(authpb.Permission_WRITE, "/k/unreadable"),
		permit(authpb.Permission_READ, "/k/part/q/"),
		permit(authpb.Permission_READ, "/k2/"),
		{PermType: authpb.Permission_READ, Key: []byte("/k/single")},
	}, "/k")
	if want := []string{"/k/a%2F", "/k/one/"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
