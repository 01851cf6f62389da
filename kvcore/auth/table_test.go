package auth

import (
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/kvcore/backend"
)

func TestRangesCover(t *testing.T) {
	set := merge([]keyRange{{"m", "p"}, {"c", "e"}, {"a", "c"}, {"b", "d"}, {"x", "x"}, {"y", "w"}, {"one", "one\x00"}, {"t", "v"}, {"u", ""}})
	for _, c := range []struct {
		key, end string
		want     bool
	}{
		{"a", "", true}, {"d", "", true}, {"e", "", false}, {"A", "", false},
		{"a", "e", true}, {"a", "e\x00", false}, {"b", "d", true}, {"A", "b", false},
		{"d", "n", false}, {"m", "p", true}, {"o", "\x00", false},
		{"one", "", true}, {"one\x00", "", true}, {"one", "p", true},
		{"t", "\x00", true}, {"zz", "\x00", true}, {"s", "\x00", false}, {"u", "z", true},
		{"b", "a", true}, {"b", "b", true}, {"f", "b", false}, // empty ranges: only their start counts
	} {
		if got := set.covers([]byte(c.key), []byte(c.end)); got != c.want {
			t.Errorf("%v covers [%q, %q): %t, want %t", set, c.key, c.end, got, c.want)
		}
	}
	if (ranges)(nil).covers([]byte("a"), []byte("b")) {
		t.Error("an empty set covers a range")
	}
}

// apply applies a change and commits what it saves.
func apply(t *testing.T, b backend.Backend, table *Table, req proto.Message) *Table {
	t.Helper()
	batch := b.Begin(0, 0)
	next, _, err := table.Apply(req, nil, func(bucket backend.Bucket, key, value []byte) {
		if value == nil {
			batch.Delete(bucket, key)
		} else {
			batch.Put(bucket, key, value)
		}
	})
	if err != nil {
		t.Fatalf("%T %v: %v", req, req, err)
	}
	if err := b.Commit(batch); err != nil {
		t.Fatal(err)
	}
	return next
}

func open(t *testing.T) (backend.Backend, *Table) {
	t.Helper()
	b := backend.NewMemory()
	t.Cleanup(func() { b.Close() })
	return b, loadTable(t, b)
}

func loadTable(t *testing.T, b backend.Backend) *Table {
	t.Helper()
	r := b.Reader()
	defer r.Release()
	table, err := Load(r)
	if err != nil {
		t.Fatal(err)
	}
	return table
}

// TestRecordsMatchEtcd compares the stored records with those of etcd, byte for byte.
func TestRecordsMatchEtcd(t *testing.T) {
	b, table := open(t)
	for _, req := range []proto.Message{
		&pb.AuthUserAddRequest{Name: "root", HashedPassword: "aGFzaA=="},
		&pb.AuthRoleAddRequest{Name: "app"},
		&pb.AuthRoleGrantPermissionRequest{Name: "app", Perm: &authpb.Permission{PermType: authpb.Permission_READWRITE, Key: []byte("a"), RangeEnd: []byte("b")}},
		&pb.AuthUserGrantRoleRequest{User: "root", Role: "root"},
		&pb.AuthUserGrantRoleRequest{User: "root", Role: "app"},
		&pb.AuthEnableRequest{},
	} {
		table = apply(t, b, table, req)
	}
	r := b.Reader()
	defer r.Release()
	for _, c := range []struct {
		bucket    backend.Bucket
		key, want string
	}{
		{backend.Auth, "authEnabled", "\x01"},
		{backend.Auth, "authRevision", "\x00\x00\x00\x00\x00\x00\x00\x06"},
		{backend.AuthUsers, "root", "\x0a\x04root\x12\x04hash\x1a\x03app\x1a\x04root\x22\x00"},
		{backend.AuthRoles, "app", "\x0a\x03app\x12\x08\x08\x02\x12\x01a\x1a\x01b"},
	} {
		if got := r.Get(c.bucket, []byte(c.key)); string(got) != c.want {
			t.Errorf("%s %s is %q, want %q", c.bucket, c.key, got, c.want)
		}
	}
	again := loadTable(t, b)
	if !again.Enabled() || again.Revision() != table.Revision() || !slices.Equal(again.Users(), table.Users()) || !slices.Equal(again.Roles(), table.Roles()) {
		t.Errorf("the loaded table is %+v, want %+v", again, table)
	}
	if err := again.CheckAdmin(Identity{"root", 6}); err != nil {
		t.Error(err)
	}
}

func TestDamagedRecordsAreNotLoaded(t *testing.T) {
	for _, c := range []struct {
		bucket     backend.Bucket
		key, value string
	}{
		{backend.Auth, "authRevision", "\x01"},
		{backend.AuthUsers, "u", "\xff"},
		{backend.AuthRoles, "r", "\xff"},
	} {
		b, _ := open(t)
		batch := b.Begin(0, 0)
		batch.Put(c.bucket, []byte(c.key), []byte(c.value))
		if err := b.Commit(batch); err != nil {
			t.Fatal(err)
		}
		r := b.Reader()
		if _, err := Load(r); err == nil {
			t.Errorf("Load accepted the damaged record %s %s = %q", c.bucket, c.key, c.value)
		}
		r.Release()
	}
}

// TestNamesAreBounded checks the length of names: they are keys of the backend, which
// rejects long keys.
func TestNamesAreBounded(t *testing.T) {
	_, table := open(t)
	long := strings.Repeat("n", backend.MaxKeyBytes+1)
	for _, req := range []proto.Message{&pb.AuthUserAddRequest{Name: long}, &pb.AuthRoleAddRequest{Name: long}} {
		_, _, err := table.Apply(req, nil, func(backend.Bucket, []byte, []byte) { t.Error("a refused request saved a record") })
		if !errors.Is(err, ErrNameTooLong) {
			t.Errorf("%T with a name that is too long: %v", req, err)
		}
	}
}

// TestGrantNarrowsAPermission grants a range again with a narrower type, while the role
// has several ranges with the same key. etcd checks only the first of these, and would
// keep the wider permission.
func TestGrantNarrowsAPermission(t *testing.T) {
	b, table := open(t)
	table = apply(t, b, table, &pb.AuthRoleAddRequest{Name: "r"})
	for _, end := range []string{"b", "c", "d"} {
		table = apply(t, b, table, &pb.AuthRoleGrantPermissionRequest{Name: "r", Perm: &authpb.Permission{PermType: authpb.Permission_READWRITE, Key: []byte("a"), RangeEnd: []byte(end)}})
	}
	table = apply(t, b, table, &pb.AuthRoleGrantPermissionRequest{Name: "r", Perm: &authpb.Permission{Key: []byte("a"), RangeEnd: []byte("c")}})
	permissions, err := table.Permissions("r")
	if err != nil || len(permissions) != 3 || permissions[1].PermType != authpb.Permission_READ {
		t.Errorf("permissions after the narrower grant: %v, %v", permissions, err)
	}
}

// A change of a user or a role costs the same with ten times as many users.
func TestChangesWithManyUsers(t *testing.T) {
	allocated := func(users int) uint64 {
		_, table := open(t)
		change := func(table *Table, request proto.Message) *Table {
			next, _, err := table.Apply(request, nil, func(backend.Bucket, []byte, []byte) {})
			if err != nil {
				t.Fatal(err)
			}
			return next
		}
		for i := range users {
			table = change(table, &pb.AuthUserAddRequest{Name: fmt.Sprintf("user-%06d", i), HashedPassword: "aGFzaA=="})
		}
		table = change(table, &pb.AuthRoleAddRequest{Name: "role"})
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		for i := range 200 {
			table = change(table, &pb.AuthUserGrantRoleRequest{User: fmt.Sprintf("user-%06d", i), Role: "role"})
			table = change(table, &pb.AuthRoleGrantPermissionRequest{Name: "role", Perm: &authpb.Permission{Key: []byte("k"), PermType: authpb.Permission_Type(i % 3)}})
		}
		runtime.ReadMemStats(&after)
		return after.TotalAlloc - before.TotalAlloc
	}
	if few, many := allocated(1000), allocated(10_000); 2*many > 3*few {
		t.Errorf("400 changes took %d bytes with 1,000 users, and %d with 10,000", few, many)
	}
}

// TestPermissionsFollowTheRole checks that cached permissions follow each change of the role, and
// that earlier tables do not change.
func TestPermissionsFollowTheRole(t *testing.T) {
	b, table := open(t)
	key, other := []byte("k"), []byte("other")
	for _, r := range []proto.Message{
		&pb.AuthUserAddRequest{Name: "root", HashedPassword: "aGFzaA=="},
		&pb.AuthUserGrantRoleRequest{User: "root", Role: "root"},
		&pb.AuthEnableRequest{},
		&pb.AuthUserAddRequest{Name: "alice", HashedPassword: "aGFzaA=="},
		&pb.AuthRoleAddRequest{Name: "role"},
		&pb.AuthUserGrantRoleRequest{User: "alice", Role: "role"},
	} {
		table = apply(t, b, table, r)
	}
	want := func(table *Table, err error) {
		t.Helper()
		if got := table.Permit(Identity{"alice", table.Revision()}, authpb.Permission_READ, key, nil); !errors.Is(got, err) {
			t.Errorf("Permit at revision %d = %v, want %v", table.Revision(), got, err)
		}
	}
	want(table, ErrDenied)
	granted := apply(t, b, table, &pb.AuthRoleGrantPermissionRequest{Name: "role", Perm: &authpb.Permission{Key: key, PermType: authpb.Permission_READ}})
	want(granted, nil)
	unrelated := apply(t, b, granted, &pb.AuthRoleGrantPermissionRequest{Name: "role", Perm: &authpb.Permission{Key: other, PermType: authpb.Permission_READ}})
	want(unrelated, nil)
	revoked := apply(t, b, unrelated, &pb.AuthRoleRevokePermissionRequest{Role: "role", Key: key})
	want(revoked, ErrDenied)
	want(granted, nil)
	want(loadTable(t, b), ErrDenied)
}
