package backup

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/proto/coordv1"
)

// server serves Follow from a member, which writes for each file. Its endpoints are named by how they behave.
type server struct {
	mu     sync.Mutex
	member *member
	step   time.Duration // by which the member's time advances for each file
	quiet  bool          // it does not write
	report *coordv1.ReportBackupRequest
}

type connection struct {
	coordv1.HistoryClient
	coordv1.RecoveryClient
	grpc.ClientStream
	*server
	ctx      context.Context
	endpoint string
	request  *coordv1.FollowRequest
	feed     *Feed
	unread   []*coordv1.FollowResponse
}

func (s *server) connect(ctx context.Context, endpoint string) *Client {
	c := &connection{server: s, ctx: ctx, endpoint: endpoint}
	return &Client{c, c}
}

func (s *server) config(d Dir, endpoints ...string) Config {
	return Config{
		Dir: d, Endpoints: endpoints, Timeout: 5 * time.Second, Logger: quiet,
		Connect: func(ctx context.Context, endpoint string) (*Client, error) {
			return s.connect(ctx, endpoint), nil
		},
	}
}

func (c *connection) Follow(_ context.Context, r *coordv1.FollowRequest, _ ...grpc.CallOption) (coordv1.History_FollowClient, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.request, c.feed = r, c.member.feed(func(m *coordv1.FollowResponse) error {
		c.unread = append(c.unread, m)
		return nil
	})
	return c, c.feed.Start(r)
}

func (c *connection) ReportBackup(_ context.Context, r *coordv1.ReportBackupRequest, _ ...grpc.CallOption) (*coordv1.ReportBackupResponse, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.report = r
	return &coordv1.ReportBackupResponse{}, nil
}

func (c *connection) Recv() (*coordv1.FollowResponse, error) {
	switch c.endpoint {
	case "silent":
		<-c.ctx.Done()
		return nil, c.ctx.Err()
	case "down":
		return nil, status.Error(codes.Unavailable, "down")
	case "denies":
		return nil, status.Error(codes.PermissionDenied, "denied")
	}
	if len(c.unread) == 0 {
		if c.request.GetOnlyBase() {
			return nil, io.EOF
		}
		if time.Sleep(time.Second / 2); c.ctx.Err() != nil {
			return nil, c.ctx.Err()
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		c.member.now = c.member.now.Add(c.step)
		if !c.quiet {
			c.member.put("k")
		}
		must.Succeed(c.feed.EndFile(c.member.confirm))
	}
	m := c.unread[0]
	c.unread = c.unread[1:]
	return m, nil
}

func runFor(t *testing.T, d time.Duration, cfg Config) error {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	return Run(ctx, cfg)
}

// TestRun checks that Run passes members that do not work, saves a base each day, deletes what a crash has left, and prunes
// out if it is asked to.
func TestRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, d := &server{member: newMember(t, 1), step: 5 * time.Hour}, Dir{disk.NewMemory(), "backup", rand.Uint64}
		crashed := s.member.record(d)
		s.member.put("k")
		must.Succeed(crashed.feed.Continue())
		time.Sleep(time.Until(s.member.now.Add(1000 * time.Hour)))
		cfg := s.config(d, "down", "denies", "silent", "works")
		must.Succeed(runFor(t, 15*time.Second, cfg))
		days := int(s.member.now.Sub(must.Get(d.List())[0].FirstTime) / (25 * time.Hour))
		if got := must.Get(d.scan())[0]; days < 3 || len(got.bases) != 1+days || len(partsOf(d)) > 0 {
			t.Errorf("after %d days, the bases are %v and the unfinished files %v", days, got.bases, partsOf(d))
		}
		cfg.Keep, s.step = time.Hour, 0
		must.Succeed(runFor(t, 15*time.Second, cfg))
		if bases := must.Get(d.scan())[0].bases; len(bases) != 1 {
			t.Errorf("after pruning, the bases are %v", bases)
		}
		must.Succeed(s.member.restored(d, PointInTime{}))
		checkSound(t, d)
	})
}

func TestRunEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, d := &server{member: newMember(t, 1)}, newDir()
		if err := runFor(t, time.Hour, s.config(d, "down", "denies")); status.Code(err) != codes.PermissionDenied {
			t.Errorf("without the permission: %v", err)
		}
		if err := runFor(t, time.Hour, s.config(d, "down")); err != nil {
			t.Errorf("Run did not wait for its cluster: %v", err)
		}
		impatient := s.config(d, "down")
		impatient.GiveUp = 10 * time.Minute
		if err := runFor(t, time.Hour, impatient); !errors.Is(err, ErrNotSaved) || s.report != nil {
			t.Errorf("without a member for longer than its limit, Run has reported %v and returns %v", s.report, err)
		}
		full := errors.New("the disk is full")
		d.FS.(*disk.Memory).SetFault(disk.FailNth(5, full, func(op disk.Op) bool { return op.Kind == disk.Write }))
		if err := runFor(t, time.Hour, s.config(d, "works")); !errors.Is(err, full) {
			t.Errorf("with a full disk: %v", err)
		}
		if len(partsOf(d)) > 0 {
			t.Error("an unfinished file is left")
		}
	})
}

// TestRunRepairs takes files away from a backup while it runs.
func TestRunRepairs(t *testing.T) {
	remove := func(d Dir, files ...file) {
		for _, f := range files {
			must.Succeed(d.FS.Remove(f.path()))
		}
	}
	for name, tc := range map[string]struct {
		harm   func(Dir, *series)
		within time.Duration
	}{
		"the base is gone":    {func(d Dir, s *series) { remove(d, s.bases...) }, time.Minute},
		"a log is gone":       {func(d Dir, s *series) { remove(d, s.steps[1]) }, time.Minute},
		"all files are gone":  {func(d Dir, _ *series) { remove(d, filesOf(d)...) }, time.Minute},
		"the series is gone":  {func(d Dir, s *series) { remove(d, filesOf(d)...); must.Succeed(d.FS.Remove(s.dir)) }, 2 * time.Minute},
		"the base is damaged": {func(d Dir, s *series) { writeFileOf(d, s.bases[0], []byte("damaged")) }, 62 * time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, d := &server{member: newMember(t, 1)}, Dir{disk.NewMemory(), "backup", rand.Uint64}
				time.AfterFunc(5*time.Second+time.Millisecond, func() {
					s.mu.Lock()
					defer s.mu.Unlock()
					s.quiet = true
					tc.harm(d, must.Get(d.scan())[0])
				})
				must.Succeed(runFor(t, tc.within, s.config(d, "works")))
				must.Succeed(s.member.restored(d, PointInTime{}))
				if want := s.member.store.Revision(); s.report.GetRevision() != want {
					t.Errorf("the backup reports %v, want revision %d", s.report, want)
				}
			})
		})
	}
}

func TestRunFindsItsSeries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, d := &server{member: newMember(t, 1)}, Dir{disk.NewMemory(), "backup", rand.Uint64}
		s.member.put("own")
		s.member.record(d)
		other := newMember(t, 2)
		other.put("other")
		other.record(d)
		must.Succeed(runFor(t, 5*time.Second, s.config(d, "works")))
		if all := must.Get(d.scan()); len(all) != 2 || all[0].newest.revision != s.member.store.Revision() {
			t.Errorf("the files are %v, want the first series continued", filesOf(d))
		}
	})
}

func TestRunPassesAStrayMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, stray, d := &server{member: newMember(t, 1)}, &server{member: newMember(t, 2)}, Dir{disk.NewMemory(), "backup", rand.Uint64}
		s.member.put("own")
		s.member.record(d)
		cfg := s.config(d, "stray", "down", "works")
		cfg.Connect = func(ctx context.Context, endpoint string) (*Client, error) {
			if endpoint == "stray" {
				return stray.connect(ctx, endpoint), nil
			}
			return s.connect(ctx, endpoint), nil
		}
		must.Succeed(runFor(t, 5*time.Second, cfg))
		must.Succeed(s.member.restored(d, PointInTime{}))
		cfg.Endpoints = cfg.Endpoints[:2]
		must.Succeed(runFor(t, 5*time.Second, cfg))
		if all := must.Get(d.scan()); len(all) != 2 {
			t.Errorf("without its cluster, the backup has the files %v, want a second series", filesOf(d))
		}
	})
}

// TestQuietBackupShowsItsAge looks at the directory of a running backup, as a copy does.
func TestQuietBackupShowsItsAge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, d := &server{member: newMember(t, 1), step: time.Second / 2, quiet: true}, newDir()
		time.Sleep(time.Until(s.member.now))
		time.AfterFunc(10*time.Minute, func() {
			if age := time.Since(must.Get(d.List())[0].LastTime); age > idleInterval+time.Second {
				t.Errorf("the backup looks %v old", age)
			}
		})
		must.Succeed(runFor(t, 11*time.Minute, s.config(d, "works")))
	})
}

func TestRunPrunesBeforeItNeedsSpace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, d := days(t)
		time.Sleep(time.Until(m.now))
		full := true
		d.FS.(*disk.Memory).SetFault(func(op disk.Op) error {
			if full = full && !(op.Kind == disk.Remove && strings.HasSuffix(op.Name, ".db")); full && op.Kind == disk.Write {
				return syscall.ENOSPC
			}
			return nil
		})
		d.Unique = rand.Uint64
		cfg := (&server{member: m}).config(d, "works")
		if err := runFor(t, 5*time.Second, cfg); !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("without a time to keep: %v", err)
		}
		cfg.Keep = twoDays
		must.Succeed(runFor(t, 5*time.Second, cfg))
		if full || must.Get(d.List())[0].FirstRevision == 2 {
			t.Errorf("the backup has deleted nothing")
		}
	})
}

// partsOf returns the names of the unfinished files.
func partsOf(d Dir) (names []string) {
	for _, s := range must.Get(d.scan()) {
		names = append(names, must.Get(d.FS.List(s.dir))...)
	}
	return slices.DeleteFunc(names, func(name string) bool { return !partName().MatchString(name) })
}

func TestReportsFollowTheMembership(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		own := &server{member: newMember(t, 1), quiet: true}
		servers := map[string]*server{"own": own, "removed": {}, "added": {}}
		cfg := own.config(newDir(), "own")
		cfg.Connect = func(ctx context.Context, endpoint string) (*Client, error) {
			return servers[endpoint].connect(ctx, endpoint), nil
		}
		lists := [][]string{{"removed"}, {"added"}}
		cfg.OtherMembers = func(context.Context) ([]string, error) {
			if len(lists) == 0 {
				return nil, errors.New("no answer")
			}
			list := lists[0]
			lists = lists[1:]
			return list, nil
		}
		time.AfterFunc(3*time.Minute, func() {
			for _, s := range servers {
				s.mu.Lock()
				s.report = nil
				s.mu.Unlock()
			}
		})
		must.Succeed(runFor(t, 4*time.Minute, cfg))
		for name, s := range servers {
			if (s.report == nil) != (name == "removed") {
				t.Errorf("in the last minute, the member %q got the report %v", name, s.report)
			}
		}
	})
}
