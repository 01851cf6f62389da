//go:build long

package authz

import (
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/coordd/coordd/e2e/internal/harness"
)

// webTokens is the setting for JSON Web Tokens with a secret.
func webTokens(t *testing.T, ttl time.Duration) string {
	t.Helper()
	secret := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(secret, []byte(rand.Text()), 0o600); err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf("jwt,sign-method=HS256,ttl=%s,priv-key=%s", ttl, secret)
}

// TestFormerTokens checks that a deletion or a new password ends all earlier tokens of a user, also JSON Web Tokens,
// which no member stores.
func TestFormerTokens(t *testing.T) {
	t.Parallel()
	r := start(t, 1, "--auth-token", webTokens(t, time.Hour))
	r.prepare(t)
	r.switchUsersOn(t)
	r.addLearner(t)
	t.Run("a deleted user", func(t *testing.T) {
		r.testFormerToken(t, "deleted", func() error { _, err := r.admin.UserDelete(harness.WithTimeout(t, waitTimeout), "deleted"); return err })
	})
	t.Run("a new password", func(t *testing.T) {
		r.testFormerToken(t, "changed", func() error {
			_, err := r.admin.UserChangePassword(harness.WithTimeout(t, waitTimeout), "changed", "new")
			return err
		})
	})
}

func (r *fixture) testFormerToken(t *testing.T, name string, end func() error) {
	r.addUser(t, name, "/a/")
	if _, err := r.admin.UserGrantRole(harness.WithTimeout(t, waitTimeout), name, "root"); err != nil {
		t.Fatal(err)
	}
	r.tokens[root] = r.leader.logIn(t, name, "old")
	if got := r.ask(t.Context(), r.leader, "etcdserverpb.Auth/UserList", `{}`, root); !got.is(served) {
		t.Fatalf("before the change of the user, its token gets %s, want served", got)
	}
	if err := end(); err != nil {
		t.Fatal(err)
	}
	r.state = r.look(t)
	var all []question
	for _, row := range table {
		for _, q := range row.questions(t, r.leader) {
			if q.as == root && row.rule.gets[stranger] == noUser && (!isHTTP(q.way) || isGateway(q.way[len("POST "):])) {
				all = append(all, q)
			}
		}
	}
	// The texts begin as in etcd: clients log in again after the first two.
	refusals := []reply{failure(rpctypes.ErrGRPCInvalidAuthToken), failure(rpctypes.ErrGRPCAuthOldRevision), failure(rpctypes.ErrGRPCUserNotFound)}
	r.each(t.Context(), all, func(q question, got reply) {
		if !slices.ContainsFunc(refusals, func(r reply) bool { return got.code == r.code && strings.HasPrefix(got.text, r.text) }) {
			t.Errorf("with the user's earlier token, %s gets %s, want a refusal", q, got)
		}
	})
	r.wantUnchanged(t, "a request with the user's earlier token")
}

const signOut, readKey = "POST /console/sign-out", "etcdserverpb.KV/Range"

// TestSignOut checks that the console's sign-out ends one token, on every member.
func TestSignOut(t *testing.T) {
	t.Parallel()
	r := start(t, 3)
	r.prepare(t)
	r.switchUsersOn(t)
	r.logIn(t)
	other := r.leader.logIn(t, users[reader], passwords[reader])

	for as, want := range map[caller]answer{stranger: noUser, impostor: badToken, reader: served} {
		if got := r.ask(t.Context(), r.follower, signOut, `{}`, as); !got.is(want) {
			t.Errorf("the sign-out of %s gets %s, want %s", as, got, want)
		}
	}

	for _, at := range []*member{r.follower, r.leader, r.returned} {
		r.ask(t.Context(), at, readKey, `{"key": </a/x>}`, root) // after a linearizable read, the member has applied the sign-out
		if got := r.ask(t.Context(), at, readKey, `{"key": </a/x>}`, reader); !got.is(badToken) {
			t.Errorf("at %s, the ended token gets %s, want %s", at.role, got, badToken)
		}
	}

	r.tokens[reader] = other
	if got := r.ask(t.Context(), r.follower, readKey, `{"key": </a/x>}`, reader); !got.is(served) {
		t.Errorf("the user's other token gets %s, want served", got)
	}
}

func TestSignOutSaysThatAWebTokenStaysValid(t *testing.T) {
	t.Parallel()
	r := start(t, 1, "--auth-token", webTokens(t, time.Hour))
	r.prepare(t)
	r.switchUsersOn(t)
	r.logIn(t)

	if got := r.ask(t.Context(), r.leader, signOut, `{}`, reader); !strings.Contains(got.text, "valid until it expires") {
		t.Errorf("the sign-out gets %s", got)
	}
}
