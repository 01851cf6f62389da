package scan

import (
	"slices"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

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
