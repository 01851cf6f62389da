package credentials

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/crypto/bcrypt"

	"github.com/coordd/coordd/cmd/coordctl/internal/access"
	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/cmd/coordctl/internal/output"
	"github.com/coordd/coordd/cmd/internal/diagnose"
	"github.com/coordd/coordd/cmd/internal/secrets"
	"github.com/coordd/coordd/coordd/secret"
	"github.com/coordd/coordd/kvcore/auth"
	"github.com/coordd/coordd/locksmith/setting"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/credentials"
	"github.com/coordd/coordd/recipes/input"
	"github.com/coordd/coordd/recipes/retry"
)

// issuer makes the credentials of one user.
type issuer struct {
	folder    newFolder
	certifier certifier
	updates   bool // the folder may be in use, so it keeps its endpoints
	isMoving  bool // a member still serves clients without credentials
	usersOn   bool

	fingerprints []string // of the secrets that members use
}

func (i *issuer) bind(f *pflag.FlagSet) {
	f.StringVar(&i.folder.dir, "dir", "", "`directory` to write (default ./NAME)")
	f.StringSliceVar(&i.folder.endpoints, "client-urls", nil, "`URLs` at which the client reaches the cluster (default those of the members)")
	i.certifier.bind(f)
}

// setUser names the user and, unless --dir does, the folder. A shell completes the name of an existing folder with a slash.
func (i *issuer) setUser(name string) {
	if i.updates && name != "/" {
		name = strings.TrimSuffix(name, "/")
	}
	i.folder.user, i.folder.dir = name, cmp.Or(i.folder.dir, name)
}

// run checks the arguments, looks at the cluster, calls issue and prints the result.
func (i *issuer) run(r cli.Request, issue func(cli.Request) error) error {
	i.setUser(r.Args[0])
	if err := i.check(r); err != nil {
		return err
	}
	i.folder.keepsEndpoints = i.updates && len(i.folder.endpoints) == 0 && i.folder.hasEndpoints()
	return r.Connect(func(r cli.Request) (err error) {
		if i.folder.cas, err = readCAs(r.Session); err != nil {
			return err
		}
		if err := r.Timed(i.inspect); err != nil {
			return err
		}
		if err := i.certifier.prepare(r, &i.folder); err != nil {
			return err
		}
		missing := i.folder.keepCAs(i.fingerprints)
		if err := issue(r); err != nil {
			return err
		}
		for _, id := range missing {
			r.Notef("Warning: the directory lacks the CA of the members' secret %s, because %s lacks it. Before the change of the secret continues, "+
				"run `coordctl credentials refresh %s --dir %s` on a member.", id, cmp.Or(r.Folder, r.SecretFile), input.ShellWord(i.folder.user), input.ShellWord(i.folder.dir))
		}
		if err := i.readKeptEndpoints(r); err != nil {
			return err
		}
		return r.Print(i.result())
	})
}

// readKeptEndpoints replaces the members' endpoints with those that the folder has kept, and says if they differ.
func (i *issuer) readKeptEndpoints(r cli.Request) error {
	if !i.folder.keepsEndpoints {
		return nil
	}
	written, err := credentials.Read(i.folder.dir)
	if err != nil {
		return exit.WithAdvice(fmt.Errorf("the directory is written, but clients cannot use it: %w", err), "correct that file")
	}
	if ofMembers := i.folder.endpoints; len(ofMembers) > 0 && !slices.Equal(slices.Sorted(slices.Values(written.Endpoints)), ofMembers) {
		r.SayBack("The directory keeps its endpoints. Those of the members are %s.", strings.Join(ofMembers, ","))
	}
	i.folder.endpoints = written.Endpoints
	return nil
}

func (i *issuer) check(r cli.Request) error {
	userName := regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._@-]{0,127}$`)
	switch {
	case !userName.MatchString(i.folder.user):
		return exit.BadArguments("%q cannot name a user and a directory: begin with a letter or digit, and use at most 128 of those and . _ @ -", i.folder.user)
	case i.folder.user == auth.Root:
		return exit.BadArguments("the user root belongs to the secret; choose another name, and give it --role root. To replace a password of root, run `coordctl user passwd root`")
	case r.Changed("dir") && r.Cmd.Flag("dir").Value.String() == "":
		return exit.BadArguments("--dir is empty; name a directory or leave the flag out")
	case !r.IsProtected():
		return exit.WithAdvice(exit.BadArguments("credentials are for a cluster with a secret, and %s is not in use", secret.DefaultFile),
			"run this as root on a member, or give --secret-file; for other clusters, use `coordctl user add`")
	}
	for _, url := range i.folder.endpoints {
		if address, ok := strings.CutPrefix(url, "https://"); !ok || strings.ContainsAny(address, "/@?#") || setting.HostPort(address) != nil {
			return exit.BadArguments("--client-urls: %q does not have the form https://HOST:PORT", url)
		}
	}
	return nil
}

func (i *issuer) inspect(r cli.Request) error {
	_, err := r.UserGet(r.Ctx, auth.Root) // only administrators may
	if err != nil && !storeerr.Is(err, rpctypes.ErrUserNotFound) {
		return err
	}
	view, err := observeMembers(r)
	if err != nil {
		return err
	}
	report := &secrets.Report{Machines: secrets.MachinesOf(view)}
	access.WarnOfDiscovery(r, report)
	warnOfUncertifiedHosts(r, report.Machines, i.folder.endpoints)
	i.fingerprints = memberFingerprints(report.Machines)
	i.isMoving = !view.RefusesStrangers()
	if len(i.folder.endpoints) == 0 {
		machines, wanted := voterURLs(view)
		i.folder.endpoints = clientURLs(slices.Concat(machines...))
		if len(machines) < wanted && !i.folder.keepsEndpoints {
			r.Notef("Warning: the directory names only %d of %d voters. When the others run, add their URLs to its file endpoints.", len(machines), wanted)
		}
	}
	if len(i.folder.endpoints) == 0 && !i.folder.keepsEndpoints {
		return exit.BadArguments("no member advertises a host and port; give --client-urls")
	}
	status, err := r.AuthStatus(r.Ctx)
	i.usersOn = err == nil && status.Enabled
	return err
}

// observeMembers reads the members. etcd's client repeats no streams, so it tries again itself after a transient error.
func observeMembers(r cli.Request) (*coordv1.ObserveMembersResponse, error) {
	const pause = 100 * time.Millisecond
	members := coordv1.NewMembersClient(r.ActiveConnection())
	for {
		view, err := recipes.Hedge(r.Ctx, r.Client, func(ctx context.Context) (*coordv1.ObserveMembersResponse, error) {
			stream, err := members.Observe(ctx, &coordv1.ObserveMembersRequest{})
			if err != nil {
				return nil, err
			}
			return stream.Recv()
		})
		if !storeerr.IsTransient(err) || !retry.Sleep(r.Ctx, pause) {
			return view, err
		}
	}
}

// voterURLs returns the client URLs of each member, and how many voters the cluster wants. While it has fewer, as after a
// restore, the observers that can become voters count too.
func voterURLs(view *coordv1.ObserveMembersResponse) (machines [][]string, wanted int) {
	wanted = int(view.GetPolicy().GetVoters())
	for _, m := range view.GetMembers() {
		if len(m.GetClientUrls()) > 0 {
			machines = append(machines, m.GetClientUrls())
		}
	}
	for _, o := range view.GetObservers() {
		if len(machines) < wanted && o.GetMayVote() && !o.GetBarred() {
			machines = append(machines, o.GetClientUrls())
		}
	}
	return machines, wanted
}

// clientURLs returns the URLs for clients with TLS. It has loopback addresses only if there are no others.
func clientURLs(advertised []string) []string {
	var remote, local []string
	for _, url := range advertised {
		address := diagnose.Address(url)
		switch host, _, _ := net.SplitHostPort(address); {
		case !strings.HasPrefix(url, "http"): // a Unix socket
		case cli.IsLoopback(host):
			local = append(local, "https://"+address)
		default:
			remote = append(remote, "https://"+address)
		}
	}
	if len(remote) == 0 {
		remote = local
	}
	return slices.Compact(slices.Sorted(slices.Values(remote)))
}

// create makes a new user. Its password gets its place in the folder last, so a folder that has one is complete. A password
// that was handed out is never used again: that would bring a deleted user back.
func (i *issuer) create(r cli.Request, roles []access.Role) error {
	earlier, err := i.folder.checkUnused()
	if err != nil {
		return err
	}
	if err := r.Timed(func(r cli.Request) error { return i.freeName(r, earlier) }); err != nil {
		return err
	}
	for _, role := range roles {
		if err := role.Ensure(r); err != nil {
			return err
		}
	}
	password := rand.Text()
	if err := i.folder.begin(password); err != nil {
		return err
	}
	steps := []func(cli.Request) error{
		i.turnUsersOn,
		func(r cli.Request) error { return cli.ErrorOf(r.UserAdd(r.Ctx, i.folder.user, password)) },
		func(r cli.Request) error { return setRandomPassword(r, i.folder.user, password) },
		func(r cli.Request) error { return i.certifier.issue(r, &i.folder, password) },
	}
	for _, role := range roles {
		steps = append(steps, func(r cli.Request) error { return cli.ErrorOf(r.UserGrantRole(r.Ctx, i.folder.user, role.Name)) })
	}
	for _, step := range steps {
		if err := r.Timed(step); err != nil {
			return fmt.Errorf("%s is not complete, so run the command again: %w", i.folder.dir, err)
		}
	}
	return i.folder.finish(password)
}

// freeName fails if the user exists, unless an attempt that failed has created it. The password of that attempt, earlier,
// proves that. While users are off, no login can, and the unfinished folder must do.
func (i *issuer) freeName(r cli.Request, earlier string) error {
	name := i.folder.user
	if _, err := r.UserGet(r.Ctx, name); storeerr.Is(err, rpctypes.ErrUserNotFound) {
		return nil
	} else if err != nil {
		return err
	}
	if earlier != "" {
		if _, err := r.Authenticate(r.Ctx, name, earlier); err == nil || storeerr.Is(err, rpctypes.ErrAuthNotEnabled) {
			return cli.ErrorOf(r.UserDelete(r.Ctx, name))
		} else if cli.IsUnreachable(err) {
			return err
		}
	}
	return exit.WithAdvice(fmt.Errorf("the user %s exists", name),
		fmt.Sprintf("`coordctl credentials renew %s` gives it a new password and directory; `coordctl user delete %[1]s` frees the name", input.ShellWord(name)))
}

func (i *issuer) turnUsersOn(r cli.Request) error {
	if i.usersOn {
		return nil
	}
	if i.isMoving {
		r.Notef("Users stay off, because a member still serves clients without TLS. When all clients have credentials, run: coordctl auth enable")
		return nil
	}
	if _, err := access.EnableWithRoot(r); err != nil {
		return err
	}
	r.Notef("Enabled user authentication.")
	return nil
}

// setRandomPassword sets a password that nobody can guess. Its hash has the lowest cost, since all clients of a member
// that restarts log in at once.
func setRandomPassword(r cli.Request, user, password string) error {
	hash, err := bcrypt.GenerateFromPassword([]byte(password), bcrypt.MinCost)
	if err != nil {
		return err
	}
	change := &pb.AuthUserChangePasswordRequest{Name: user, HashedPassword: base64.StdEncoding.EncodeToString(hash)}
	_, err = clientv3.RetryAuthClient(r.Client).UserChangePassword(r.Ctx, change)
	return clientv3.ContextError(r.Ctx, err)
}

func (i *issuer) result() output.Result {
	shown := struct {
		User      string   `json:"user"`
		Dir       string   `json:"dir"`
		Endpoints []string `json:"endpoints"`
	}{i.folder.user, i.folder.dir, i.folder.endpoints}
	return output.Result{JSON: shown, Text: func(t *output.Text) {
		t.Linef("Wrote the credentials of %s to the directory %s, for %s", shown.User, shown.Dir, strings.Join(shown.Endpoints, ","))
		t.Quoted("User", shown.User)
		t.Quoted("Dir", shown.Dir)
		t.Names("Endpoints", shown.Endpoints)
	}}
}
