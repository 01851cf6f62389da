package main

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/spf13/cobra"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/locks"
	"github.com/coordd/coordd/recipes"
)

func completionCommand() cli.Command {
	shells := []string{"bash", "zsh", "fish", "powershell"}
	return cli.Command{
		Use:   "completion [bash|zsh|fish|powershell]",
		Short: "Print a completion script for a shell",
		Example: `  source <(coordctl completion bash)
  coordctl completion bash > /etc/bash_completion.d/coordctl
  coordctl completion zsh > "${fpath[1]}/_coordctl"
  coordctl completion fish > ~/.config/fish/completions/coordctl.fish
  coordctl completion powershell | Out-String | Invoke-Expression`,
		Edit:    func(cmd *cobra.Command) { cmd.ValidArgs, cmd.DisableFlagsInUseLine = shells, true },
		Offline: true,
		Args:    cli.AnyArguments,
		Run: func(r cli.Request) error {
			switch root := r.Cmd.Root(); strings.Join(r.Args, " ") {
			case "bash":
				return root.GenBashCompletionV2(r.Stdout, true)
			case "zsh":
				return root.GenZshCompletion(r.Stdout)
			case "fish":
				return root.GenFishCompletion(r.Stdout, true)
			case "powershell":
				return root.GenPowerShellCompletionWithDesc(r.Stdout)
			}
			return fmt.Errorf("%s needs the name of a shell: %s", r.Cmd.CommandPath(), strings.Join(shells, ", "))
		},
	}
}

// maxKeys limits the number of suggested keys: each one costs a request.
const maxKeys = 100

// addSuggestions adds shell completion to the commands whose arguments name something in the cluster.
func addSuggestions(s *cli.Session, root *cobra.Command) {
	find := func(path string) *cobra.Command {
		cmd, rest, err := root.Find(strings.Fields(path))
		if err != nil || len(rest) > 0 {
			panic("coordctl: completion of the unknown command " + path)
		}
		return cmd
	}
	barriers, latches, semaphores := namesBelow(recipes.DefaultBarrierPrefix), namesBelow(recipes.DefaultLatchPrefix), heldAs("semaphore")
	for path, arguments := range map[string][]cli.Completer{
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
		find(path).ValidArgsFunction = s.Complete(arguments...)
	}
	_ = find("run").RegisterFlagCompletionFunc("lock", s.Complete(heldByRun)) // the flag exists
}

// namesBelow returns a function that suggests the names with keys below a prefix of recipes.
func namesBelow(prefix string) cli.Completer {
	return func(r cli.Request, _ string) (names []string, err error) {
		found, err := recipes.List(r.Ctx, r.Client, prefix)
		for _, l := range found {
			names = append(names, l.Name)
		}
		return printable(names), err
	}
}

// heldAs returns a function that suggests the names in use of one kind, or of all kinds for "".
func heldAs(kind string) cli.Completer {
	return func(r cli.Request, _ string) (names []string, err error) {
		names, err = locks.NamesInUse(r, kind)
		return printable(names), err
	}
}

func heldAsKind(r cli.Request, typed string) ([]string, error) {
	return heldAs(r.Cmd.Flag("kind").Value.String())(r, typed)
}

func heldByRun(r cli.Request, typed string) ([]string, error) {
	if r.Changed("slots") {
		return heldAs("semaphore")(r, typed)
	}
	return heldAs("lock")(r, typed)
}

// printable removes names with control characters, which a shell cannot show.
func printable(names []string) []string {
	return slices.DeleteFunc(names, func(name string) bool { return strings.ContainsFunc(name, unicode.IsControl) })
}

// keys suggests keys like file names: up to the next slash. With an error, it returns those found before.
func keys(r cli.Request, typed string) (found []string, err error) {
	from, end := cmp.Or(typed, cli.OpenEnd), clientv3.GetPrefixRangeEnd(typed)
	for range maxKeys {
		resp, err := r.Get(r.Ctx, from, clientv3.WithRange(end), clientv3.WithLimit(1), clientv3.WithKeysOnly(), clientv3.WithSerializable())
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

func members(r cli.Request, _ string) (found []string, err error) {
	resp, err := r.MemberList(r.Ctx, clientv3.WithSerializable())
	for _, m := range (*pb.MemberListResponse)(resp).GetMembers() {
		found = append(found, fmt.Sprintf("%x\t%s", m.ID, strings.Join(printable([]string{m.Name}), "")))
	}
	return found, err
}

func leases(r cli.Request, _ string) (found []string, err error) {
	resp, err := r.Leases(r.Ctx)
	if err != nil {
		return nil, err
	}
	for _, l := range resp.Leases {
		found = append(found, fmt.Sprintf("%016x", int64(l.ID)))
	}
	return found, nil
}

func users(r cli.Request, _ string) ([]string, error) {
	resp, err := r.UserList(r.Ctx)
	return printable((*pb.AuthUserListResponse)(resp).GetUsers()), err
}

func roles(r cli.Request, _ string) ([]string, error) {
	resp, err := r.RoleList(r.Ctx)
	return printable((*pb.AuthRoleListResponse)(resp).GetRoles()), err
}

func permissions(cli.Request, string) ([]string, error) {
	return []string{"read", "write", "readwrite"}, nil
}
