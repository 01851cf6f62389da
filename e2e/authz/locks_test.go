//go:build long

package authz

import (
	"errors"
	"regexp"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/credentials"
)

// TestLockCredentials: an application gets its own locks, and no others.
func TestLockCredentials(t *testing.T) {
	t.Parallel()
	s := site{harness.StartProtected(t, 1)}
	s.expect(t, "coordctl $root credentials new shop --lock-prefix shop/", "do not wait for each other", "--prefix shop/")
	s.expect(t, "coordctl $root credentials new blog --prefix blog/", "'etcdctl lock' wait for each other")
	s.expect(t, "coordctl $root credentials new all --locks", "do not wait for each other")
	s.NewCredentials(t, "viewer", "--role", "lock-viewer")
	s.NewCredentials(t, "admin", "--role", "root")
	t.Run("own names", s.testOwnNames)
	t.Run("other names", s.testOtherNames)
	t.Run("other cluster", s.testOtherCluster)
	t.Run("lists", s.testLists)
	t.Run("jobs", s.testJobs)
	t.Run("ask and break", s.testAskAndBreak)
	t.Run("advice", s.testAdvice)
	t.Run("start slots", s.testStartSlots)
	t.Run("existing users", s.testExistingUsers)
}

// recipeCommands succeed in this order, if the user may use the name, and a job of that name has failed.
var recipeCommands = []string{
	"jobs NAME", "jobs retry NAME", "jobs cancel NAME", "jobs forget NAME",
	"lock NAME true", "run --lock NAME true", "run --lock NAME --shared true", "run --lock NAME --once-per 1h true",
	"jobs forget NAME", "run --lock NAME --schedule daily true",
	"semaphore limit NAME 2", "semaphore acquire NAME true", "semaphore status NAME", "locks NAME",
	"barrier hold NAME", "barrier release NAME", "barrier wait NAME", "barrier enter NAME --parties 1",
	"latch set NAME 1", "latch count-down NAME a", "latch count NAME", "latch wait NAME", "latch delete NAME",
}

// as runs coordctl with the credentials of a user.
func (s site) as(t *testing.T, user, line string) (stdout, stderr string, err error) {
	t.Helper()
	var log strings.Builder
	cmd := s.Command(t, harness.Coordctl, strings.Fields(line)...)
	cmd.Env, cmd.Stderr = append(cmd.Env, "COORDCTL_CREDENTIALS="+user), &log
	out, err := cmd.Output()
	return string(out), log.String(), err
}

// hold takes a lock as a user, until the test ends.
func (s site) hold(t *testing.T, user, name string, options *recipes.MutexOptions) *recipes.Hold {
	t.Helper()
	hold, err := recipes.NewMutex(harness.NewSession(t, connectWith(t, s.Dir+"/"+user)), name, options).Lock(harness.Context(t))
	testenv.Must(t, err)
	return hold
}

func (s site) testOwnNames(t *testing.T) {
	for name, user := range map[string]string{"shop/own": "shop", "blog": "blog", "any": "all"} {
		s.expect(t, "! coordctl --credentials "+user+" run --lock "+name+" --schedule daily cat /missing", "cat: /missing")
		for _, line := range recipeCommands {
			line = strings.Replace(line, "NAME", name, 1)
			if _, stderr, err := s.as(t, user, line); err != nil || stderr != "" {
				t.Errorf("%s as %s: %v\n%s", line, user, err, stderr)
			}
		}
	}
}

func (s site) testOtherNames(t *testing.T) {
	for _, line := range append([]string{"elect NAME me", "locks ask NAME", "locks break NAME --reason test --force", "locks NAME --watch"}, recipeCommands...) {
		s.expect(t, "! coordctl --credentials shop "+strings.Replace(line, "NAME", "shopping", 1), "permission denied", "credentials grant shop")
	}
	for _, line := range []string{"del --prefix /coordd/locks/", "epoch bump", "put shop/data 1", "credentials grant shop --locks"} {
		s.expect(t, "! coordctl --credentials shop "+line, "permission denied")
	}
	s.expect(t, "! coordctl --credentials viewer get --prefix /coordd/queues/", "permission denied")
}

func (s site) testLists(t *testing.T) {
	for _, name := range []string{"shop/listed", "blog/listed"} {
		s.hold(t, "admin", name, &recipes.MutexOptions{BothLayouts: true})
		s.Coordctl(t, "barrier", "hold", name)
	}
	for user, seesAll := range map[string]bool{"shop": false, "all": true, "viewer": true} {
		check := func(what, shown string) {
			if !strings.Contains(shown, "shop/listed") || strings.Contains(shown, "blog/listed") != seesAll {
				t.Errorf("%s shows to %s:\n%s", what, user, shown)
			}
		}
		for _, line := range []string{"locks", "__complete run --lock="} {
			stdout, _, err := s.as(t, user, line)
			testenv.Must(t, err)
			check(line, stdout)
		}
		s.expect(t, "coordctl --credentials "+user+" locks shop/listed", "holding")
		s.expect(t, "! coordctl --credentials "+user+" locks shop/free", "nobody holds")
		s.expect(t, "coordctl __complete --credentials "+user+" barrier wait shop/", "shop/listed")

		conn := connectWith(t, s.Dir+"/"+user).ActiveConnection()
		places, err := coordv1.NewPlacesClient(conn).Observe(harness.Context(t), &coordv1.ObservePlacesRequest{})
		testenv.Must(t, err)
		view, err := places.Recv()
		testenv.Must(t, err)
		check("the console", view.String())
	}
}

func (s site) testJobs(t *testing.T) {
	for _, name := range []string{"shop/report", "blog/report"} {
		s.Coordctl(t, "run", "--lock", name, "--schedule", "daily", "true")
	}
	for user, seesAll := range map[string]bool{"shop": false, "all": true, "viewer": true} {
		stdout, _, err := s.as(t, user, "jobs")
		testenv.Must(t, err)
		jobs, err := coordv1.NewJobsClient(connectWith(t, s.Dir+"/"+user).ActiveConnection()).List(harness.Context(t), &coordv1.ListJobsRequest{})
		testenv.Must(t, err)
		for what, shown := range map[string]string{"coordctl": stdout, "the console": jobs.String()} {
			if !strings.Contains(shown, "shop/report") || strings.Contains(shown, "blog/report") != seesAll {
				t.Errorf("%s shows to %s:\n%s", what, user, shown)
			}
		}
	}
	s.expect(t, "! coordctl --credentials viewer jobs forget shop/report", "permission denied")
}

func (s site) testAskAndBreak(t *testing.T) {
	const breakIt = " --reason test --force"
	for _, user := range []string{"shop", "all"} {
		as, name := "coordctl --credentials "+user, "shop/by-"+user
		hold := s.hold(t, "shop", name, nil)
		s.expect(t, "! coordctl --credentials viewer locks break "+name+breakIt, "permission denied", "--lock-prefix")
		s.expect(t, as+" locks ask "+name, "asked")
		harness.Await(t, "the holder hears no request", func() bool { return hold.Asker() != nil })
		s.expect(t, as+" locks break "+hold.Key()+breakIt, "broken")
		harness.Await(t, "the holder goes on", func() bool { return hold.Context().Err() != nil })
	}
	for name, etcdLayout := range map[string]bool{"shop/of-run": false, "shop/of-lock": true} {
		hold := s.hold(t, "admin", name, &recipes.MutexOptions{BothLayouts: true, EtcdLayout: etcdLayout})
		s.expect(t, "coordctl --credentials shop locks ask "+name, "asked")
		harness.Await(t, "the holder of "+name+" hears no request", func() bool { return hold.Asker() != nil })
		s.expect(t, "coordctl --credentials shop locks break "+name+breakIt, "broken")
		harness.Await(t, "the holder of "+name+" goes on", func() bool { return hold.Context().Err() != nil })
	}
	s.askAndBreakThroughAMember(t)

	s.hold(t, "shop", "shop/seen", nil)
	viewer := connectWith(t, s.Dir+"/viewer")
	seen, err := coordv1.NewLocksClient(viewer.ActiveConnection()).List(harness.Context(t), &coordv1.ListRequest{Name: "shop/seen"})
	testenv.Must(t, err)
	_, err = viewer.Revoke(harness.Context(t), clientv3.LeaseID(seen.Places[0].Session))
	if !errors.Is(err, rpctypes.ErrPermissionDenied) {
		t.Errorf("a viewer revokes a lease that it sees: %v, want permission denied", err)
	}
}

// askAndBreakThroughAMember does what the console does, to a holder that also has a lock of another application.
func (s site) askAndBreakThroughAMember(t *testing.T) {
	ctx, session := harness.Context(t), harness.NewSession(t, connectWith(t, s.Dir+"/all"))
	_, err := recipes.NewMutex(session, "blog/beside", nil).Lock(ctx)
	testenv.Must(t, err)
	hold, err := recipes.NewMutex(session, "shop/beside", nil).Lock(ctx)
	testenv.Must(t, err)

	shop := connectWith(t, s.Dir+"/shop").ActiveConnection()
	_, err = coordv1.NewHoldsClient(shop).AskToRelease(ctx, &coordv1.AskToReleaseRequest{Token: hold.Token().String()})
	testenv.Must(t, err)
	harness.Await(t, "the holder hears no request", func() bool { return hold.Asker() != nil })

	request := &coordv1.BreakRequest{Key: []byte(hold.Key()), CreateRevision: hold.Token().Revision(), Reason: "it hangs"}
	_, err = coordv1.NewPlacesClient(shop).Break(ctx, request)
	testenv.Must(t, err)
	harness.Await(t, "the holder goes on", func() bool { return hold.Context().Err() != nil })
	if asker := hold.Asker(); asker.Reason != request.Reason {
		t.Errorf("the holder has the asker %+v, want the reason of Break", asker)
	}
}

var advisedGrant = regexp.MustCompile("`(coordctl credentials grant .*)`")

// testAdvice: the grant that a refusal names is enough.
func (s site) testAdvice(t *testing.T) {
	s.NewCredentials(t, "alice", "--role", "operator")
	for _, line := range []string{"locks", "run --lock nightly true", "run --lock nightly --etcd-layout true", "semaphore limit team/pool 2"} {
		_, stderr, err := s.as(t, "alice", line)
		grant := advisedGrant.FindStringSubmatch(stderr)
		if err == nil || grant == nil {
			t.Fatalf("%s: %v, want a refusal with advice\n%s", line, err, stderr)
		}
		s.expect(t, grant[1]+" $root", "is granted")
		s.expect(t, "coordctl --credentials alice "+line)
	}
	s.expect(t, "! coordctl --credentials alice run --lock nightly2 true", "permission denied")
}

func (s site) testStartSlots(t *testing.T) {
	s.expect(t, "coordctl $root credentials new starter --prefix starting/ --lock-prefix sta", "does not end with a slash")
	s.expect(t, "! coordctl --credentials starter semaphore limit starting 50", "permission denied", "--role reboots")
	for _, name := range []string{"stable", "starting/x", "starting2"} {
		s.expect(t, "coordctl --credentials starter semaphore limit "+name+" 50")
	}
}

// testExistingUsers: only a grant gives a user more.
func (s site) testExistingUsers(t *testing.T) {
	s.NewCredentials(t, "old", "--role", "prefix:blog/") // as earlier releases made it for --prefix
	s.Coordctl(t, "role", "add", "lock-prefix:made/")
	s.Coordctl(t, "user", "grant-role", "old", "lock-prefix:made/")
	before := s.Coordctl(t, "user", "get", "old", "--detail")
	s.expect(t, "coordctl $root credentials new new --lock-prefix blog/jobs/", "Warning", "credentials grant old --lock-prefix blog/")
	s.expect(t, "coordctl $root credentials new newer --prefix blog/")
	s.expect(t, "coordctl $root credentials renew old")
	s.expect(t, "! coordctl $root credentials new old --prefix blog/ --dir again", "exists")
	s.expect(t, "! coordctl $root credentials new made --lock-prefix made/", "its user old would gain")
	if after := s.Coordctl(t, "user", "get", "old", "--detail"); after != before {
		t.Errorf("the user had\n%s\nand now has\n%s", before, after)
	}
	s.expect(t, "! coordctl --credentials old run --lock blog/x true", "permission denied")
	s.expect(t, "coordctl $root credentials grant old --lock-prefix blog/", "Restart")
	if out := s.Coordctl(t, "credentials", "new", "newest", "--locks"); strings.Contains(out, "Warning") {
		t.Errorf("all users share their locks, but: %s", out)
	}
}

// TestCredentialsOfTheEnvironment: the variable serves a caller that gives no other credentials, and no other caller.
func TestCredentialsOfTheEnvironment(t *testing.T) {
	s := site{harness.StartProtected(t, 1)}
	folder := s.NewCredentials(t, "shop", "--lock-prefix", "shop/")
	t.Setenv(credentials.Variable, folder)
	client := connectWith(t, "")
	if client.Username != "shop" {
		t.Errorf("recipes.Connect has logged in as %q", client.Username)
	}
	if err := recipes.WithLock(harness.Context(t), client, "bank", nil); err == nil || !strings.Contains(err.Error(), "--lock-prefix bank/") {
		t.Errorf("a lock of others: %v, want a refusal that names the grant", err)
	}
	for _, args := range [][]string{{"lock", "shop/a", "true"}, {"--endpoints", s.Members[0].ClientURL, "lock", "shop/a", "true"}, append(s.AsRoot(), "user", "list")} {
		cmd := s.Command(t, harness.Coordctl, args...)
		cmd.Env = append(cmd.Env, credentials.Variable+"="+folder)
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Errorf("coordctl %q: %v\n%s", args, err, out)
		}
	}
}

// testOtherCluster: waiting mends no certificate, so a command without a timeout must end.
func (s site) testOtherCluster(t *testing.T) {
	other := site{harness.StartProtected(t, 1)}
	for _, access := range []string{"--credentials shop", "--secret-file " + s.SecretFile} {
		s.expect(t, "! coordctl --dial-timeout 1s --command-timeout 1s --endpoints "+other.Members[0].ClientURL+" "+access+" lock shop/a true", "Error:")
	}
	folder := other.NewCredentials(t, "lost", "--locks")
	harness.WriteFile(t, folder+"/"+credentials.EndpointsFile, []byte(s.Members[0].ClientURL))
	if _, err := recipes.Connect(harness.Context(t), folder); err == nil || recipes.IsOutage(err) {
		t.Errorf("recipes.Connect has returned %v", err)
	}
}
