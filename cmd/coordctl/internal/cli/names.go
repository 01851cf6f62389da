package cli

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/spf13/cobra"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/recipes/input"
)

// Name says what an argument names. See [Arity.Naming].
type Name struct {
	Suggest     Completer // nil: the shell gets no suggestions from the cluster
	Verbatim    bool      // hidden characters are neither removed nor refused, as in a key
	HasPassword bool      // one may follow after a colon, and no warning shows it
}

// The names that several commands take.
var (
	NewName = Name{} // of something that need not exist yet
	Key     = Name{Suggest: keys, Verbatim: true}
	Lease   = Name{Suggest: leases, Verbatim: true}
	Member  = Name{Suggest: members}
	User    = Name{Suggest: users, HasPassword: true}
	Role    = Name{Suggest: roles}
)

// AsTyped returns the name with Verbatim set.
func (n Name) AsTyped() Name {
	n.Verbatim = true
	return n
}

// cleanNames removes hidden characters from the ends of the arguments that are names, and refuses them inside.
func (a Arity) cleanNames(cmd *cobra.Command, args []string) error {
	for i, name := range a.names[:min(len(a.names), len(args))] {
		if name.Verbatim {
			continue
		}

		clean, err := input.Exact(args[i])
		if err != nil {
			return exit.BadArguments("argument %d: %w", i+1, err)
		}
		args[i] = clean

		if name.HasPassword {
			clean, _, _ = strings.Cut(clean, ":")
		}
		if err := input.CheckLiteral(clean); err != nil {
			fmt.Fprintf(cmd.ErrOrStderr(), "Warning: argument %d: %v\n", i+1, err)
		}
	}
	return nil
}

// Printable removes names with control characters, which a shell cannot show.
func Printable(names []string) []string {
	return slices.DeleteFunc(names, func(name string) bool { return strings.ContainsFunc(name, unicode.IsControl) })
}

// maxKeys limits the number of suggested keys: each one costs a request.
const maxKeys = 100

// keys suggests keys like file names: up to the next slash. With an error, it returns those found before.
func keys(r Request, typed string) (found []string, err error) {
	from, end := cmp.Or(typed, OpenEnd), clientv3.GetPrefixRangeEnd(typed)
	for range maxKeys {
		resp, err := r.Get(r.Ctx, from, clientv3.WithRange(end), clientv3.WithLimit(1), clientv3.WithKeysOnly(), clientv3.WithSerializable())
		if err != nil || len(resp.Kvs) == 0 {
			return Printable(found), err
		}
		key := string(resp.Kvs[0].Key)
		from = key + "\x00"
		if slash := strings.IndexByte(key[len(typed):], '/'); slash >= 0 {
			key = key[:len(typed)+slash+1]
			from = clientv3.GetPrefixRangeEnd(key)
		}
		found = append(found, key)
	}
	return Printable(found), nil
}

func members(r Request, _ string) (found []string, err error) {
	resp, err := r.MemberList(r.Ctx, clientv3.WithSerializable())
	for _, m := range (*pb.MemberListResponse)(resp).GetMembers() {
		found = append(found, fmt.Sprintf("%x\t%s", m.ID, strings.Join(Printable([]string{m.Name}), "")))
	}
	return found, err
}

func leases(r Request, _ string) (found []string, err error) {
	resp, err := r.Leases(r.Ctx)
	if err != nil {
		return nil, err
	}
	for _, l := range resp.Leases {
		found = append(found, fmt.Sprintf("%016x", int64(l.ID)))
	}
	return found, nil
}

func users(r Request, _ string) ([]string, error) {
	resp, err := r.UserList(r.Ctx)
	return Printable((*pb.AuthUserListResponse)(resp).GetUsers()), err
}

func roles(r Request, _ string) ([]string, error) {
	resp, err := r.RoleList(r.Ctx)
	return Printable((*pb.AuthRoleListResponse)(resp).GetRoles()), err
}
