package cli

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/coordd/coordd/cmd/coordctl/internal/credentials/credfile"
	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/kvcore/auth"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/proto/reserved"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/input"
)

// Rights says what a command needs: it returns the advice for a user whom the cluster has refused the request.
type Rights func(Request) string

// Access is what a command does with keys.
type Access int

// The kinds of access.
const (
	Read Access = iota
	Write
)

// LockGrantAdvice says how a user gets the lock, and every other recipe, of a name. user is "" if it is unknown.
func LockGrantAdvice(user, name string) string {
	return "an administrator permits this name with " + GrantLine(user, "--lock-prefix", name+"/")
}

// EtcdLayoutGrantAdvice says how a user gets the keys of a name in both layouts.
func EtcdLayoutGrantAdvice(user, name string) string {
	return "an administrator permits this name in etcd's layout too with " + GrantLine(user, "--prefix", name+"/")
}

// GrantLine returns the command that gives a user a permission, quoted for a hint. user is "" if it is unknown.
func GrantLine(user, flag, value string) string {
	return fmt.Sprintf("`coordctl credentials grant %s %s %s`", input.ShellWord(cmp.Or(user, "USER")), flag, input.ShellWord(value))
}

// CallerName returns the name of the calling user, or "" if it is unknown.
func (s *Session) CallerName() string {
	config, _ := s.Config() // an error has ended the command earlier
	return cmp.Or(config.Username, s.certifiedCaller())
}

// NeedsRoot is for a command that no other grant permits.
func NeedsRoot(r Request) string { return r.RoleAdvice(auth.Root) }

// NeedsKey is for a command whose first argument is a key or a prefix.
func NeedsKey(access Access) Rights {
	return func(r Request) string { return r.KeyAdvice(r.Arg(0), access) }
}

// NeedsRange is for a command whose arguments are a key or a range of keys.
func NeedsRange(access Access) Rights {
	return func(r Request) string {
		if len(r.Args) != 1 || r.Changed("from-key") {
			return NeedsKeysOf("the range")(r)
		}
		return r.KeyAdvice(r.Args[0], access)
	}
}

// NeedsKeysOf is for a command whose arguments do not tell its keys. what is, for example, "the lease".
func NeedsKeysOf(what string) Rights {
	return func(r Request) string {
		return fmt.Sprintf("%s; it needs all keys of %s, which an administrator permits with %s",
			r.noRole(), what, GrantLine(r.CallerName(), "--prefix", "PREFIX"))
	}
}

// KeyAdvice names the least powerful built-in role for a reserved key, and for another key its directory.
func (r Request) KeyAdvice(key string, access Access) string {
	table := reserved.Table(reserved.Locksmith)
	if e, ok := reserved.Find(table, key); ok {
		if access == Write {
			e.Readers = nil
		}
		return r.RoleAdvice(slices.Concat(e.Readers, e.Writers, []string{auth.Root})[0])
	}

	for _, prefix := range []string{key[:strings.LastIndexByte(key, '/')+1], key} {
		if !slices.ContainsFunc(table, func(e reserved.Entry) bool { return strings.HasPrefix(e.Keys, prefix) }) {
			return r.noRole() + "; an administrator permits reading and writing there with " +
				GrantLine(r.CallerName(), "--prefix", line.Printable(prefix))
		}
	}
	return NeedsRoot(r) // every prefix of the key includes reserved keys
}

// RoleAdvice says how the caller gets a built-in role.
func (r Request) RoleAdvice(name string) string {
	if name == reserved.RoleLocks {
		return r.noRole() + "; it needs credentials with --locks, or with --lock-prefix for this name"
	}
	return fmt.Sprintf("%s; it needs the role %s, which an administrator gives with %s",
		r.noRole(), name, GrantLine(r.CallerName(), "--role", name))
}

// noRole says who was refused.
func (r Request) noRole() string {
	if r.Folder != "" && r.user == "" {
		return "no role of the user in " + r.Folder + " permits it"
	}
	return "no role of this user permits it"
}

// ExplainRefusal names the grant for a refused command, and replaces advice that does not fit a cluster with a secret.
func (r Request) ExplainRefusal(err error) error {
	if _, explained := exit.AdviceOf(err); explained {
		return err
	}
	if storeerr.Is(err, rpctypes.ErrPermissionDenied) {
		advice := r.noRole()
		if r.needs != nil {
			advice = r.needs(r)
		}
		return exit.WithAdvice(err, advice+r.endedCertificateAdvice())
	}
	switch {
	case storeerr.Is(err, rpctypes.ErrAuthFailed) && strings.Contains(r.user, ":"):
		return exit.WithAdvice(err, "beside --password, the colon in --user is part of the name; "+
			"if you mean NAME:PASSWORD, add --password=''")
	case !r.IsProtected():
	case storeerr.Is(err, rpctypes.ErrUserEmpty):
		return exit.WithAdvice(err, "user authentication is disabled, so only the holder of the secret is served; run `coordctl auth enable` on a member")
	case r.Folder == "" || r.user != "":
	case storeerr.Is(err, rpctypes.ErrAuthFailed):
		advice := fmt.Sprintf("the user was deleted, or its password has changed; if %s has the new one, run the command again, "+
			"and otherwise `coordctl credentials new` or `renew` on a member", r.Folder)
		return exit.WithAdvice(err, cmp.Or(credfile.PendingAdvice(r.Folder), advice)+r.folderOrigin())
	}
	return err
}

// endedCertificateAdvice continues the advice on "permission denied" if the caller has only a user certificate. Members
// give the same error for one that has ended.
func (s *Session) endedCertificateAdvice() string {
	name := s.certifiedCaller()
	if name == "" {
		return ""
	}
	return "; or the certificate has ended, because its user was deleted or has a new password: use the user's current directory, " +
		"or write one with `coordctl credentials renew " + input.ShellWord(name) + " --certificate` on a member"
}
