package slots

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/coordd/coorddtest"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/proto/reserved"
)

func TestMissingMachinesCountByDefault(t *testing.T) {
	t.Parallel()
	onEachStore(t, func(t *testing.T, endpoint string) {
		client := newClient(t, endpoint)
		for name, test := range map[string]func(*testing.T, *Group){
			"the opt-out holds for every request":    testOptOut,
			"releases change the policy in turn":     testReleasesInTurn,
			"only its own key opts out":              testOnlyItsKeyOptsOut,
			"groups without a policy count":          testGroupsWithoutPolicy,
			"the last of very many groups counts":    testManyGroups,
			"a machine that lives on does not count": testLivesOn,
		} {
			t.Run(name, func(t *testing.T) { test(t, newGroupAlone(t, client)) })
		}
	})
}

func setCountsMissing(t *testing.T, g *Group, counts bool) {
	t.Helper()
	_, _, err := g.ChangePolicy(t.Context(), func(p *Policy) { p.SetCountsMissing(counts) })
	testenv.Must(t, err)
}

func limitCluster(t *testing.T, g *Group, limit int) {
	t.Helper()
	_, _, err := g.Fleet.ChangePolicy(t.Context(), func(p *Policy) { p.Max = &limit })
	testenv.Must(t, err)
}

func testOptOut(t *testing.T, g *Group) {
	boot(t, g, Status{ID: "dead", Member: "m1"}).crash()
	limitCluster(t, g, 1)
	setCountsMissing(t, g, false)

	release(t, turn(t, g, boot(t, g, Status{ID: "b"}).queue(), noon, ""))
	release(t, grant(t, g, Request{ID: "of FleetLock"}))
	release(t, grant(t, sibling(g, "unit"), restartOn(g, "b")))
	release(t, grant(t, sibling(g, "other"), Request{ID: "c", Member: "m2"}))
}

func testReleasesInTurn(t *testing.T, g *Group) {
	boot(t, g, Status{ID: "dead"}).crash()
	stored := func(key string) string {
		kv, err := g.begin(t.Context(), "read").get(key)
		testenv.Must(t, err)
		return string(kv.GetValue())
	}
	check := func(after string, counts, earlierAgentsCount bool) {
		t.Helper()
		asks := sibling(g, g.Name())
		asks.DryRun()
		if _, err := asks.Acquire(t.Context(), Request{ID: "b"}); errors.Is(err, ErrFull) != counts {
			t.Fatalf("after %s, Acquire returns %v", after, err)
		}
		if part := stored(g.missingPolicyKey()); (part == `{"count_missing":true}`) != earlierAgentsCount {
			t.Fatalf("after %s, earlier agents read %q", after, part)
		}
		if policy := stored(g.policyKey()); strings.Contains(policy, "missing") {
			t.Fatalf("after %s, earlier agents stop at the policy %s", after, policy)
		}
	}
	changeLimit := func() {
		_, err := g.SetMax(t.Context(), 1)
		testenv.Must(t, err)
	}

	changeLimit()
	check("another change", true, false)
	setCountsMissing(t, g, true)
	changeLimit()
	check("asking for the default", true, true)
	setCountsMissing(t, g, false)
	changeLimit()
	check("the opt-out", false, false)

	put(t, g, g.missingPolicyKey(), `{"count_missing":true}`)
	check("an earlier release has asked to count", true, true)
	changeLimit()
	check("another change", true, true)
	_, err := g.client.Delete(t.Context(), g.missingPolicyKey())
	testenv.Must(t, err)
	check("an earlier release has asked not to count", true, false)
}

// On etcd, machines can write the main key of a policy.
func testOnlyItsKeyOptsOut(t *testing.T, g *Group) {
	if e, _ := reserved.Find(reserved.Table(g.prefix), g.ignoreMissingKey()); !isForOperators(e) || e.Match != reserved.Prefix {
		t.Errorf("the opt-out is among %+v, want a range that only operators write", e)
	}

	boot(t, g, Status{ID: "dead"}).crash()
	for _, field := range []string{"ignore_missing", "IgnoreMissing", "-"} {
		put(t, g, g.policyKey(), `{"`+field+`":true}`)
		if _, err := g.Acquire(t.Context(), Request{ID: "b"}); err == nil {
			t.Fatalf("the field %s of the policy has opted out", field)
		}
	}
}

func testGroupsWithoutPolicy(t *testing.T, g *Group) {
	for _, name := range []string{"a", "a b", "a-b", "a/b", "a0"} {
		boot(t, sibling(g, name), Status{ID: "of " + name})
	}
	boot(t, sibling(g, "a.b"), Status{ID: "dead", Member: "m1"}).crash()
	boot(t, sibling(g, "z"), Status{ID: "ill", Unhealthy: true})

	release(t, grant(t, g, Request{ID: "b"}))
	wantRefusal(t, g, Request{ID: "b", Member: "m2"}, RefusedMember, "dead also runs a member")
	limitCluster(t, g, 2)
	wantRefusal(t, g, Request{ID: "b"}, RefusedCluster, "dead (silent), ill (unhealthy)")
	forget(t, sibling(g, "a.b"), "dead")
	limitCluster(t, g, 1)
	wantRefusal(t, g, Request{ID: "b"}, RefusedCluster, "repair ill or, to continue while it is down, run: locksmithctl --group z forget ill")
}

func testManyGroups(t *testing.T, g *Group) {
	for i := range maxGroupsVisited + 1 {
		boot(t, sibling(g, fmt.Sprint("a", i)), Status{ID: fmt.Sprint(i)})
	}
	boot(t, sibling(g, "z"), Status{ID: "dead"}).crash()
	limitCluster(t, g, 1)
	wantRefusal(t, g, Request{ID: "b"}, RefusedCluster, "dead (silent)")
}

// No monitor has removed the old entries yet.
func testLivesOn(t *testing.T, g *Group) {
	for _, id := range []string{"restarted", "renamed", "moved"} {
		boot(t, g, Status{ID: id, BootID: id}).crash()
	}
	boot(t, g, Status{ID: "restarted", BootID: "restarted"})
	boot(t, g, Status{ID: "renamed", Hostname: "new name", BootID: "next", PreviousBoot: "renamed"})
	boot(t, sibling(g, "other"), Status{ID: "moved", BootID: "moved"})
	grant(t, g, Request{ID: "b"})
}

func TestGrantComparesTheOptOut(t *testing.T) {
	t.Parallel()
	endpoint := coorddtest.Start(t)
	for name, asking := range map[string]func(dead *Group) (group string, want Request){
		"the same group": func(dead *Group) (string, Request) { return dead.Name(), Request{ID: "b"} },
		"a restart":      func(dead *Group) (string, Request) { return "unit", restartOn(dead, "b") },
		"another group":  func(*Group) (string, Request) { return "other", Request{ID: "b", Member: "m2"} },
	} {
		t.Run(name, func(t *testing.T) {
			g := newGroupAlone(t, newClient(t, endpoint))
			boot(t, g, Status{ID: "dead", Member: "m1"}).crash()
			setCountsMissing(t, g, false)

			endOptOut := sync.OnceFunc(func() { setPolicy(t, g, Policy{}) })
			beforeCommit := func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
				if txn, ok := req.(*pb.TxnRequest); ok && len(txn.Compare) > 0 {
					endOptOut()
				}
				return invoke(ctx, method, req, reply, cc, opts...)
			}
			group, want := asking(g)
			overtaken := groupOf(newClient(t, endpoint, grpc.WithChainUnaryInterceptor(beforeCommit)), g.prefix, group)
			if _, err := overtaken.Acquire(t.Context(), want); !errors.Is(err, ErrRefused) {
				t.Errorf("Acquire returns %v, want a refusal", err)
			}
		})
	}
}
