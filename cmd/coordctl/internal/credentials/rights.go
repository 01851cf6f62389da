package credentials

import (
	"maps"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/coordd/coordd/cmd/coordctl/internal/access"
	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/kvcore/auth"
	"github.com/coordd/coordd/locksmith/setting"
	"github.com/coordd/coordd/proto/reserved"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/admin"
	"github.com/coordd/coordd/recipes/input"
)

// rights are the flags that say what credentials may do.
type rights struct {
	names, prefixes []string
	lockPrefixes    []string
	locks           bool
	locksmithPrefix string
}

func (w *rights) bind(f *pflag.FlagSet) {
	f.StringSliceVar(&w.names, "role", nil, "`role` of the user: reboots, operator, lock-viewer, status-viewer, root, or one that exists; can be repeated")
	f.StringArrayVar(&w.prefixes, "prefix", nil, "permit the keys and the locks with this `prefix`; can be repeated")
	f.StringArrayVar(&w.lockPrefixes, "lock-prefix", nil, "permit the locks, elections and other recipes whose names have this `prefix`; can be repeated")
	f.BoolVar(&w.locks, "locks", false, "permit all locks, elections and queues")
	f.StringVar(&w.locksmithPrefix, "locksmith-prefix", reserved.Locksmith, "store.prefix of locksmithd, for the roles reboots, operator and status-viewer")
	cli.SetChoices(f, "role", reserved.RoleReboots, reserved.RoleOperator, reserved.RoleLockViewer, reserved.RoleStatusViewer, auth.Root)
}

func (w *rights) check(r cli.Request) error {
	switch {
	case len(w.names)+len(w.prefixes)+len(w.lockPrefixes) == 0 && !w.locks:
		return exit.BadArguments("say what the user may do: --role reboots, --role operator, --role lock-viewer, --role status-viewer, --role root, --prefix PREFIX, --lock-prefix PREFIX or --locks")
	case slices.Contains(w.names, ""):
		return exit.BadArguments("--role is empty")
	case slices.Contains(w.prefixes, ""):
		return exit.BadArguments("--prefix is empty; for all keys, give --role root")
	case slices.Contains(w.lockPrefixes, ""):
		return exit.BadArguments("--lock-prefix is empty; for all locks, give --locks")
	case r.Changed("locksmith-prefix") && !slices.ContainsFunc(w.names, access.HasLocksmithKeys):
		return exit.BadArguments("--locksmith-prefix needs --role reboots or --role operator, or --role status-viewer")
	case setting.Name(w.locksmithPrefix) != nil, strings.Trim(w.locksmithPrefix, "/") != w.locksmithPrefix, strings.Contains(w.locksmithPrefix, "*"):
		return exit.BadArguments("--locksmith-prefix %q must be a name without * that neither begins nor ends with a slash", w.locksmithPrefix)
	}
	for _, prefix := range w.prefixes {
		warnOfComma(r, "--prefix", prefix)
		w.warnOfReservedKeys(r, prefix)
		if !strings.HasSuffix(prefix, "/") {
			r.Notef("Warning: --prefix %q does not end with a slash, so it also permits keys such as %q.", prefix, prefix+"2/x")
		}
	}
	for _, prefix := range w.lockPrefixes {
		warnOfComma(r, "--lock-prefix", prefix)
		switch {
		case len(strings.TrimSuffix(prefix, "/")) > recipes.MaxNameBytes:
			return exit.BadArguments("--lock-prefix has %d bytes, but a name has at most %d", len(prefix), recipes.MaxNameBytes)
		case strings.HasSuffix(prefix, "*"):
			r.Notef("Warning: --lock-prefix %q is not a pattern, so it permits only names that contain the *.", prefix)
		case !strings.HasSuffix(prefix, "/"):
			r.Notef("Warning: --lock-prefix %q does not end with a slash, so it also permits names such as %q.", prefix, prefix+"2/x")
		}
	}
	return nil
}

func warnOfComma(r cli.Request, flag, prefix string) {
	if strings.Contains(prefix, ",") {
		r.Notef("Warning: %s %q is one prefix that contains a comma. For several prefixes, repeat the flag.", flag, prefix)
	}
}

// warnOfReservedKeys warns if a value of --prefix includes keys that the built-in roles protect.
func (w *rights) warnOfReservedKeys(r cli.Request, prefix string) {
	for _, e := range reserved.Table(w.locksmithPrefix) {
		if len(e.Writers) > 0 && strings.HasPrefix(e.Keys, prefix) {
			r.Notef("Warning: --prefix %q also permits changing the reserved keys %s (%s).", prefix, e.Keys, e.Purpose)
			return
		}
	}
}

// hasKeys reports whether the flags permit the keys with a prefix, and so its locks in etcd's layout.
func (w *rights) hasKeys(prefix string) bool {
	return slices.Contains(w.names, auth.Root) || slices.ContainsFunc(w.prefixes, func(own string) bool { return strings.HasPrefix(prefix, own) })
}

// unmirrored returns the prefixes of the names whose locks the flags permit, but not in etcd's layout. "" is all names.
func (w *rights) unmirrored() []string {
	prefixes := slices.Clone(w.lockPrefixes)
	if w.locks {
		prefixes = []string{""}
	}
	return slices.DeleteFunc(prefixes, w.hasKeys)
}

// noteEtcdTools says which locks of a new user exclude those of etcd's tools. Commands do not say that at each run.
func (w *rights) noteEtcdTools(r cli.Request) {
	for _, prefix := range w.prefixes {
		r.SayBack("For names below %s, this user's 'coordctl run --lock' and 'etcdctl lock' wait for each other.", prefix)
	}
	for _, prefix := range w.unmirrored() {
		if prefix == "" {
			r.SayBack("If you also use etcdctl: with --locks alone, the lock NAME and 'etcdctl lock NAME' do not wait for each other. That needs --prefix NAME/.")
		} else {
			r.SayBack("If you also use etcdctl: for names below %s, this user's locks and 'etcdctl lock' do not wait for each other. That needs --prefix %s.",
				prefix, input.ShellWord(prefix))
		}
	}
}

// warnOfEtcdLayoutUsers names the users who can hold a lock beside a user with these rights. They got --prefix from an
// earlier release, so they have only etcd's layout, which these rights lack.
func (w *rights) warnOfEtcdLayoutUsers(r cli.Request) {
	unmirrored := w.unmirrored()
	if len(unmirrored) == 0 {
		return
	}
	users, err := access.WritePermissions(r)
	if err != nil {
		r.Notef("Warning: cannot tell whether other users take these locks in etcd's layout alone: %v", err)
		return
	}
	for _, user := range slices.Sorted(maps.Keys(users)) {
		for _, prefix := range prefixesWithoutLocks(users[user]) {
			overlaps := func(own string) bool { return strings.HasPrefix(own, prefix) || strings.HasPrefix(prefix, own) }
			if slices.ContainsFunc(unmirrored, overlaps) && !w.hasKeys(prefix) {
				r.Notef("Warning: %s can lock names below %s only in etcd's layout, which does not exclude %s. If they share locks, run %s.",
					user, prefix, r.Args[0], cli.GrantLine(user, "--lock-prefix", prefix))
			}
		}
	}
}

// prefixesWithoutLocks returns the values of --prefix whose keys the roles permit, but not their locks.
func prefixesWithoutLocks(roles []access.Role) (prefixes []string) {
	for _, o := range roles {
		prefix, isPrefix := strings.CutPrefix(o.Name, access.RolePrefix)
		hasLocks := func(o access.Role) bool {
			return o.Name == auth.Root || slices.ContainsFunc(admin.KeyPrefixes(prefix), o.Has)
		}
		if isPrefix && !slices.ContainsFunc(roles, hasLocks) {
			prefixes = append(prefixes, prefix)
		}
	}
	return prefixes
}

func (w *rights) roles() (all []access.Role) {
	for _, name := range w.names {
		switch {
		case access.HasLocksmithKeys(name):
			all = append(all, access.ReservedRole(name, w.locksmithPrefix))
		case name == reserved.RoleLockViewer:
			all = append(all, access.ReservedRole(name, reserved.Locksmith))
		default:
			all = append(all, access.Role{Name: name})
		}
	}
	for _, prefix := range w.prefixes {
		all = append(all, access.PrefixRole(prefix))
	}
	for _, prefix := range slices.Compact(slices.Sorted(slices.Values(slices.Concat(w.prefixes, w.lockPrefixes)))) {
		all = append(all, access.LockPrefixRole(prefix))
	}
	if w.locks {
		all = append(all, access.ReservedRole(reserved.RoleLocks, reserved.Locksmith))
	}
	return all
}
