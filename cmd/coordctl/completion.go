package main

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/spf13/cobra"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes"
)

func completionCommand() command {
	shells := []string{"bash", "zsh", "fish", "powershell"}
	return command{
		use:   "completion [bash|zsh|fish|powershell]",
		short: "Print a completion script for a shell",
		example: `  source <(coordctl completion bash)
  coordctl completion bash > /etc/bash_completion.d/coordctl
  coordctl completion zsh > "${fpath[1]}/_coordctl"
  coordctl completion fish > ~/.config/fish/completions/coordctl.fish
  coordctl completion powershell | Out-String | Invoke-Expression`,
		edit:    func(cmd *cobra.Command) { cmd.ValidArgs, cmd.DisableFlagsInUseLine = shells, true },
		offline: true,
		args:    anyArguments,
		run: func(r request) error {
			switch root := r.cmd.Root(); strings.Join(r.args, " ") {
			case "bash":
				return root.GenBashCompletionV2(r.stdout, true)
			case "zsh":
				return root.GenZshCompletion(r.stdout)
			case "fish":
				return root.GenFishCompletion(r.stdout, true)
			case "powershell":
				return root.GenPowerShellCompletionWithDesc(r.stdout)
			}
			return fmt.Errorf("%s needs the name of a shell: %s", r.cmd.CommandPath(), strings.Join(shells, ", "))
		},
	}
}

// completionTimeout limits how long the shell waits for suggestions after the user pressed the Tab key.
const completionTimeout = time.Second

// maxKeys limits the number of suggested keys: each one costs a request.
const maxKeys = 100

// completer lists possible values of an argument that begin with the typed text. A tab separates a value from its
// description.
type completer func(r request, typed string) ([]string, error)

// addSuggestions adds shell completion to the commands whose arguments name something in the cluster.
func (s *session) addSuggestions(root *cobra.Command) {
	find := func(path string) *cobra.Command {
		cmd, rest, err := root.Find(strings.Fields(path))
		if err != nil || len(rest) > 0 {
			panic("coordctl: completion of the unknown command " + path)
		}
		return cmd
	}
	barriers, latches, semaphores := namesBelow(recipes.DefaultBarrierPrefix), namesBelow(recipes.DefaultLatchPrefix), heldAs("semaphore")
	for path, arguments := range map[string][]completer{
		"get": {keys, keys}, "put": {keys}, "del": {keys, keys}, "watch": {keys, keys}, "du": {keys}, "limit": {keys},
		"lease revoke": {leases}, "lease timetolive": {leases}, "lease keep-alive": {leases},
		"member remove": {members}, "member update": {members}, "member promote": {members}, "move-leader": {members},
		"user get": {users}, "user delete": {users}, "user passwd": {users}, "user grant-role": {users, roles}, "user revoke-role": {users, roles},
		"credentials grant": {users}, "credentials renew": {users}, "role get": {roles}, "role delete": {roles}, "role reset": {roles},
		"role grant-permission": {roles, permissions, keys, keys}, "role revoke-permission": {roles, keys, keys},
		"barrier release": {barriers}, "barrier wait": {barriers}, "barrier enter": {namesBelow(recipes.DefaultDoubleBarrierPrefix)},
		"latch count-down": {latches}, "latch delete": {latches}, "latch count": {latches}, "latch wait": {latches},
		"semaphore limit": {semaphores}, "semaphore status": {semaphores}, "semaphore acquire": {semaphores},
		"lock": {heldAs("lock")}, "elect": {heldAs("election")},
		"locks": {heldAsKind}, "locks ask": {heldAsKind}, "locks break": {heldAsKind},
	} {
		find(path).ValidArgsFunction = s.complete(arguments...)
	}
	_ = find("run").RegisterFlagCompletionFunc("lock", s.complete(heldByRun)) // the flag exists
}

// complete completes each argument with its own function, and a flag with the only one. There are no suggestions if the
// cluster does not respond in time, or requires a password that is not set.
func (s *session) complete(arguments ...completer) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, typed string) (found []string, directive cobra.ShellCompDirective) {
		directive = cobra.ShellCompDirectiveNoFileComp
		cmd.SetErr(io.Discard) // warnings would disturb the command line that the user types
		r := s.newRequest(cmd, args)
		if len(args) >= len(arguments) || s.prepare(cmd) != nil || s.lacksPassword() || r.discover() != nil {
			return nil, directive
		}
		defer r.untilRefused(0, s.endpoints...)()
		s.spec.DialTimeout, s.commandTimeout = min(s.spec.DialTimeout, completionTimeout), min(s.commandTimeout, completionTimeout)
		_ = r.call(func(r request) (err error) { // the shell cannot show an error
			found, err = arguments[len(args)](r, typed)
			return err
		})
		found = slices.DeleteFunc(found, func(name string) bool { return !strings.HasPrefix(name, typed) })
		if slices.ContainsFunc(found, func(name string) bool { return strings.HasSuffix(name, "/") }) {
			directive |= cobra.ShellCompDirectiveNoSpace // more follows, as after a directory name
		}
		return found, directive
	}
}

// namesBelow returns a function that suggests the names with keys below a prefix of recipes.
func namesBelow(prefix string) completer {
	return func(r request, _ string) (names []string, err error) {
		found, err := recipes.List(r.ctx, r.Client, prefix)
		for _, l := range found {
			names = append(names, l.Name)
		}
		return printable(names), err
	}
}

// heldAs returns a function that suggests the names of one kind that have holders or waiters, or of all kinds for "".
func heldAs(kind string) completer {
	return func(r request, _ string) (names []string, err error) {
		found, err := (&contenderQuery{kind: kind}).list(r, nil)
		for _, l := range found.Listings {
			names = append(names, l.Name)
		}
		return printable(names), err
	}
}

func heldAsKind(r request, typed string) ([]string, error) {
	return heldAs(r.cmd.Flag("kind").Value.String())(r, typed)
}

func heldByRun(r request, typed string) ([]string, error) {
	if r.changed("slots") {
		return heldAs("semaphore")(r, typed)
	}
	return heldAs("lock")(r, typed)
}

// printable removes names with control characters, which a shell cannot show.
func printable(names []string) []string {
	return slices.DeleteFunc(names, func(name string) bool { return strings.ContainsFunc(name, unicode.IsControl) })
}

// keys suggests keys like file names: up to the next slash. With an error, it returns those found before.
func keys(r request, typed string) (found []string, err error) {
	from, end := cmp.Or(typed, openEnd), clientv3.GetPrefixRangeEnd(typed)
	for range maxKeys {
		resp, err := r.Get(r.ctx, from, clientv3.WithRange(end), clientv3.WithLimit(1), clientv3.WithKeysOnly(), clientv3.WithSerializable())
		if err != nil || len(resp.Kvs) == 0 {
			return printable(found), err
		}
		key := string(resp.Kvs[0].Key)
		from = key + "\x00"
		if slash := strings.IndexByte(key[len(typed):], '/'); slash >= 0 {
			key = key[:len(typed)+slash+1]
			from = clientv3.GetPrefixRangeEnd(key)
		}
		found = append(found, key)
	}
	return printable(found), nil
}

func members(r request, _ string) (found []string, err error) {
	resp, err := r.MemberList(r.ctx, clientv3.WithSerializable())
	for _, m := range (*pb.MemberListResponse)(resp).GetMembers() {
		found = append(found, fmt.Sprintf("%x\t%s", m.ID, strings.Join(printable([]string{m.Name}), "")))
	}
	return found, err
}

func leases(r request, _ string) (found []string, err error) {
	resp, err := r.Leases(r.ctx)
	if err != nil {
		return nil, err
	}
	for _, l := range resp.Leases {
		found = append(found, fmt.Sprintf("%016x", int64(l.ID)))
	}
	return found, nil
}

func users(r request, _ string) ([]string, error) {
	resp, err := r.UserList(r.ctx)
	return printable((*pb.AuthUserListResponse)(resp).GetUsers()), err
}

func roles(r request, _ string) ([]string, error) {
	resp, err := r.RoleList(r.ctx)
	return printable((*pb.AuthRoleListResponse)(resp).GetRoles()), err
}

func permissions(request, string) ([]string, error) {
	return []string{"read", "write", "readwrite"}, nil
}
