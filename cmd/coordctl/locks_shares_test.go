package main

import (
	"context"
	"encoding/json"
	"io"
	"regexp"
	"slices"
	"sync"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/admin"
	"github.com/coordd/coordd/recipes/fence"
)

func TestLocksSummarizesASharedName(t *testing.T) {
	t.Parallel()
	onEachStore(t, func(t *testing.T, x *tool, c *clientv3.Client) {
		// Another program holds shard 3, so no worker can own it.
		session, err := recipes.NewSession(t.Context(), c, &recipes.SessionOptions{TTLSeconds: 600})
		testenv.Must(t, err)
		defer session.Close()
		_, err = recipes.NewMutex(session, "mail/3", nil).Lock(t.Context())
		testenv.Must(t, err)

		started := make(chan int, 6)
		var worker sync.WaitGroup
		t.Cleanup(worker.Wait)
		worker.Go(func() {
			locker := recipes.Locker{Identity: "ada\x1b", TTLSeconds: 600}
			_ = locker.Share(t.Context(), c, "mail", 6, func(ctx context.Context, shard int, _ fence.Token) error {
				started <- shard
				<-ctx.Done()
				return nil
			})
		})
		for range 5 {
			<-started
		}

		locks := func(wantCode int, args ...string) []byte {
			t.Helper()
			b := x.start(t, append([]string{"locks"}, args...)...)
			out, err := io.ReadAll(b.stdout)
			testenv.Must(t, err)
			if code := b.end(t); code != wantCode || b.stderr.Len() > 0 {
				t.Errorf("locks %q exits with %d, want %d: %s", args, code, wantCode, b.stderr.String())
			}
			return out
		}

		// The lock "mail" is free, and the exit code still says so.
		summary := `shards of mail, 5 of 6 owned\n  worker +\d+\w+ +"ada\\x1b" \(\S+\) +5 shards: 0-2,4-5\n  unowned +1 shard: 3\n$`
		if out := locks(1, "mail"); !regexp.MustCompile("^" + summary).Match(out) {
			t.Errorf("locks mail prints:\n%s", out)
		}
		if out := locks(0); !regexp.MustCompile(`(?s)^lock mail/0\n.*` + summary).Match(out) {
			t.Errorf("locks prints:\n%s", out)
		}
		if out := locks(0, "--kind", "semaphore"); len(out) > 0 {
			t.Errorf("locks --kind semaphore prints:\n%s", out)
		}

		var result struct {
			Listings []admin.Listing
			Shares   []struct {
				Shards  int
				Workers []struct{ Shards []int }
				Unowned []int
			}
		}
		out := locks(1, "mail", "-w", "json")
		testenv.Must(t, json.Unmarshal(out, &result))
		if len(result.Listings) != 0 || len(result.Shares) != 1 || len(result.Shares[0].Workers) != 1 {
			t.Fatalf("locks mail -w json prints %s", out)
		}
		if s := result.Shares[0]; s.Shards != 6 || !slices.Equal(s.Unowned, []int{3}) || !slices.Equal(s.Workers[0].Shards, []int{0, 1, 2, 4, 5}) {
			t.Errorf("locks mail -w json prints %s", out)
		}
	})
}
