package host

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/host/hosttest"
	"github.com/coordd/coordd/locksmith/internal/pipeline/rules"
)

// TestQuorumWithoutAStore: New must not silently omit a configured check.
func TestQuorumWithoutAStore(t *testing.T) {
	for _, member := range []string{config.MemberAuto, config.MemberNone} {
		if _, err := New(&config.Config{Blockers: config.Blockers{Quorum: true}, Machine: config.Machine{StoreMember: member}}, nil, "", slog.New(slog.DiscardHandler)); err == nil || !strings.Contains(err.Error(), "no store") {
			t.Errorf("New with member %s but no store returned %v", member, err)
		}
	}
}

// findsFile is a store whose error tells whether a file exists.
type findsFile struct {
	clientv3.Cluster
	path string
}

func (f findsFile) MemberList(context.Context, ...clientv3.OpOption) (*clientv3.MemberListResponse, error) {
	_, err := os.Stat(f.path)
	return nil, fmt.Errorf("the file exists: %t", err == nil)
}

// TestQuorumIsCheckedLast: a member may fail while a slow blocker runs.
func TestQuorumIsCheckedLast(t *testing.T) {
	path := filepath.Join(t.TempDir(), "done")
	store := &clientv3.Client{Cluster: findsFile{path: path}}
	slow := append(hosttest.Shell(`sleep 0.2 && touch "$0"`), path)
	h := newHost(t, &config.Config{
		Blockers: config.Blockers{Quorum: true, Commands: [][]string{slow}, Timeout: time.Minute},
		Machine:  config.Machine{StoreMember: "n1"},
	}, store, "")

	hosttest.Expect(t, hosttest.Texts(slices.Concat(h.Blocks(t.Context(), rules.All()), h.Quorum(t.Context()))),
		"quorum: no answer, so it blocks: list the members of the store: the file exists: true")
}
