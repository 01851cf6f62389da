//go:build long

// Package maintenance tests that an operator who follows the health checks keeps the majority, and gets advice without one. It also
// tests the retention, which needs no operator.
//
//	make build
//	go test -tags long ./e2e/maintenance
package maintenance

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/proto/coordv1"
)

// fixture is a cluster of three members with TLS and users, which keeps three voters.
type fixture struct {
	*testing.T
	*cluster.Cluster
	ctx     context.Context
	environ []string
	web     *http.Client
}

func startFixture(t *testing.T) *fixture {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	t.Cleanup(cancel)
	r := &fixture{T: t, ctx: ctx, web: &http.Client{Transport: &http.Transport{TLSClientConfig: cluster.TLS()}}}
	var err error
	r.environ, err = cluster.Environ(t.TempDir())
	testenv.Must(r.T, err)
	r.Cluster, err = cluster.Start(ctx, cluster.Spec{Program: testenv.Program(t, "coordd"), Size: 3, Dir: t.TempDir()})
	testenv.Must(r.T, err)
	t.Cleanup(r.Kill)
	r.succeeds(r.Members[0], "member keep --voters 3")
	return r
}

// await repeats a check until it passes.
func (r *fixture) await(check func() error) {
	r.Helper()
	for err := check(); err != nil; err = check() {
		select {
		case <-time.After(100 * time.Millisecond):
		case <-r.ctx.Done():
			r.Fatal(err)
		}
	}
}

// join starts a new machine with --join.
func (r *fixture) join(flags ...string) *cluster.Member {
	r.Helper()
	m, err := r.Joiner()
	testenv.Must(r.T, err)
	m.Flags = append(m.Flags, flags...)
	testenv.Must(r.T, m.Start())
	r.Cleanup(m.Kill)
	return m
}

// whyNotRestart asks the cluster what a tool asks before it restarts a voter.
func (r *fixture) whyNotRestart(client *clientv3.Client, voter *cluster.Member) ([]string, error) {
	ctx, cancel := context.WithCancel(r.ctx)
	defer cancel()
	plan, err := coordv1.NewVotersClient(client.ActiveConnection()).Plan(ctx, &coordv1.PlanRequest{})
	if err != nil || plan.GetAtRisk() == "" {
		return nil, err
	}
	views, err := coordv1.NewMembersClient(client.ActiveConnection()).Observe(ctx, &coordv1.ObserveMembersRequest{})
	if err != nil {
		return nil, err
	}
	view, err := views.Recv()
	if err != nil {
		return nil, err
	}
	for _, m := range view.Members {
		if m.Name == voter.Name {
			return view.WhyNotStop(m.Id), nil
		}
	}
	return nil, fmt.Errorf("%s is no member", voter.Name)
}

// ctl runs coordctl. Its error has the output.
func (r *fixture) ctl(at *cluster.Member, line string) (string, error) {
	cmd := exec.CommandContext(r.ctx, testenv.Program(r.T, "coordctl"), append(strings.Fields(line), "--endpoints", at.ClientURL)...)
	cmd.Env = append(os.Environ(), r.environ...)
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("coordctl %s: %w\n%s", line, err, out)
	}
	return string(out), err
}

// succeeds repeats a command until it succeeds and prints the texts.
func (r *fixture) succeeds(at *cluster.Member, line string, texts ...string) {
	r.Helper()
	r.await(func() error {
		out, err := r.ctl(at, line)
		if err != nil {
			return err
		}
		return contains(out, texts)
	})
}

// fails repeats a command until its error has the texts. It must never succeed.
func (r *fixture) fails(at *cluster.Member, line string, texts ...string) {
	r.Helper()
	r.await(func() error {
		out, err := r.ctl(at, line)
		if err == nil {
			r.Fatalf("coordctl %s succeeds:\n%s", line, out)
		}
		return contains(out, texts)
	})
}

func contains(out string, texts []string) error {
	if slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(out, text) }) {
		return fmt.Errorf("want %q in:\n%s", texts, out)
	}
	return nil
}

func (r *fixture) get(m *cluster.Member, path string) (status int, body string, err error) {
	response, err := r.web.Get(m.ClientURL + path)
	if err != nil {
		return 0, "", err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	return response.StatusCode, string(text), err
}

func (r *fixture) ready(m *cluster.Member) error {
	status, body, err := r.get(m, "/readyz")
	if err == nil && status != http.StatusOK {
		return fmt.Errorf("%s is not ready: %s", m.Name, body)
	}
	return err
}

func (r *fixture) connect(m *cluster.Member) (client *clientv3.Client) {
	r.Helper()
	r.await(func() (err error) {
		client, err = clientv3.New(cluster.Config(m.ClientURL))
		return err
	})
	r.Cleanup(func() { client.Close() })
	return client
}

// voters returns the IDs of the voters by their peer URL.
func (r *fixture) voters(client *clientv3.Client) map[string]string {
	r.Helper()
	voters := map[string]string{}
	r.await(func() error {
		list, err := client.MemberList(r.ctx)
		for _, m := range (*pb.MemberListResponse)(list).GetMembers() {
			if !m.IsLearner {
				voters[m.PeerURLs[0]] = fmt.Sprintf("%x", m.ID)
			}
		}
		return err
	})
	return voters
}

// TestReinstall: between the loss of a vote and its return, every check says that no other voter may stop.
func TestReinstall(t *testing.T) {
	r := startFixture(t)
	lost, next := r.Members[0], r.Members[1]
	client := r.connect(next)
	voters := r.voters(client)
	lost.Kill()
	r.succeeds(next, "put a 1")
	fresh := r.join()
	check := func() {
		t.Helper()
		r.fails(fresh, "endpoint health", "has no vote yet")
		r.fails(next, "endpoint health --cluster", "unhealthy cluster")
		if r.ready(fresh) == nil {
			t.Error("the new machine is ready")
		}
		r.await(func() error {
			why, err := r.whyNotRestart(client, next)
			if err != nil {
				return err
			}
			return contains(strings.Join(why, "; "), []string{"without this machine only 1 of"})
		})
	}
	check()

	r.succeeds(next, "member keep --pause")
	r.succeeds(next, "member remove "+voters[lost.PeerURL]) // now all members answer
	check()

	r.succeeds(next, "member keep --resume")
	r.await(func() error { return r.ready(fresh) })
	if voters := r.voters(client); voters[fresh.PeerURL] == "" {
		t.Errorf("the new machine is ready, but the voters are %v", voters)
	}
	r.succeeds(next, "endpoint health --cluster")
	r.await(func() error {
		if why, err := r.whyNotRestart(client, next); err != nil || why != nil {
			return fmt.Errorf("a voter may not restart: %q, %v", why, err)
		}
		return nil
	})
}

// TestRetire gives the vote of a machine to an observer with the same name.
func TestRetire(t *testing.T) {
	r := startFixture(t)
	old, stays := r.Members[0], r.Members[1]
	client := r.connect(stays)
	id := r.voters(client)[old.PeerURL]
	twin := r.join("--name", old.Name)
	r.succeeds(stays, "member plan", old.Name+" ("+id+")")
	r.fails(stays, "member retire "+old.Name, "2 machines have the name", id)
	r.succeeds(stays, "member retire "+id, "may stop")
	if voters := r.voters(client); len(voters) != 3 || voters[old.PeerURL] != "" || voters[twin.PeerURL] == "" {
		t.Errorf("%s may stop, but the voters are %v", old.PeerURL, voters)
	}
}

// TestVotersFail: an observer with its data is ready while a voter is down. Without a majority, nobody can log in, but a user
// with a password gets the plan.
func TestVotersFail(t *testing.T) {
	r := startFixture(t)
	a, b, c := r.Members[0], r.Members[1], r.Members[2]
	observer := r.join()
	r.await(func() error { return r.ready(observer) })
	a.Kill()
	observer.Stop()
	testenv.Must(r.T, observer.Start())
	r.await(func() error { return r.ready(observer) })

	b.Kill()
	for _, asked := range []*cluster.Member{c, observer} {
		r.succeeds(asked, "member plan", "no majority", a.Name+" at "+a.PeerURL, b.Name+" at "+b.PeerURL, "Newest data: ", " has revision ", "may be out of date", "--force-new-cluster")
	}
	if out, err := r.ctl(c, "member plan --user root:wrong"); err == nil {
		t.Errorf("a wrong password gets the plan:\n%s", out)
	}
}

// TestOtherCluster: a machine whose list names two clusters says so wherever an operator looks.
func TestOtherCluster(t *testing.T) {
	r := startFixture(t)
	other, err := cluster.Start(r.ctx, cluster.Spec{Program: testenv.Program(t, "coordd"), Size: 1, Dir: t.TempDir()})
	testenv.Must(r.T, err)
	t.Cleanup(other.Kill)
	stranger := other.Members[0].PeerURL
	m := r.join()
	r.await(func() error { return r.ready(m) })
	m.Stop()
	testenv.Must(r.T, m.Start(m.JoinFlags(slices.Concat(r.Members, other.Members))...))
	r.succeeds(m, "member plan", "Warning: ", stranger, "What to do: ")
	r.fails(m, "endpoint health", stranger, "choose the cluster to keep")
	for path, want := range map[string]string{"/readyz": stranger, "/health": stranger, "/metrics": "coordd_other_clusters 1"} {
		_, body, err := r.get(m, path)
		testenv.Must(r.T, err)
		testenv.Must(r.T, contains(body, []string{want}))
	}
}
