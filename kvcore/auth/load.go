package auth

import (
	"encoding/binary"
	"fmt"

	"github.com/tidwall/btree"
	"go.etcd.io/etcd/api/v3/authpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/kvcore/backend"
)

// Keys of bucket auth, as in etcd. The revision is 8 bytes big-endian; enabled is one
// byte, 1 for true.
var (
	enabledKey  = []byte("authEnabled")
	revisionKey = []byte("authRevision")
)

// Load returns the table that a backend holds.
func Load(r *backend.Reader) (*Table, error) {
	t := &Table{revision: 1, users: new(btree.Map[string, *user]), roles: new(btree.Map[string, *authpb.Role])}
	t.enabled = string(r.Get(backend.Auth, enabledKey)) == "\x01"
	if v := r.Get(backend.Auth, revisionKey); v != nil {
		if len(v) != 8 {
			return nil, fmt.Errorf("auth: load: revision %x is not 8 bytes", v)
		}
		t.revision = max(t.revision, binary.BigEndian.Uint64(v))
	}
	for k, v := range r.Ascend(backend.AuthRoles, nil, nil) {
		role := new(authpb.Role)
		if err := proto.Unmarshal(v, role); err != nil {
			return nil, fmt.Errorf("auth: load: role %q: %w", k, err)
		}
		t.roles.Set(string(k), role)
	}
	for k, v := range r.Ascend(backend.AuthUsers, nil, nil) {
		record := new(authpb.User)
		if err := proto.Unmarshal(v, record); err != nil {
			return nil, fmt.Errorf("auth: load: user %q: %w", k, err)
		}
		t.users.Set(string(k), &user{User: record})
	}
	return t, nil
}
