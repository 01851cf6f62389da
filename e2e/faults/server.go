package main

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/disks"
	"github.com/coordd/coordd/recipes/retry"
)

// server is a member, an observer or a worker. Several faults may affect it at the same time.
type server struct {
	*cluster.Member
	testbed *Testbed
	admin   *clientv3.Client // talks only to this server; nil for a worker
	disk    *disks.Lossy     // nil unless disks have faults

	mu            sync.Mutex
	down, stopped int      // numbers of faults that keep it so
	mayEnd        sync.Map // has the Exited channels of the processes whose end is expected
}

// start starts a process, and fails the run if it ends unexpectedly.
func (s *server) start(flags ...string) error {
	if err := s.Start(flags...); err != nil {
		return err
	}
	exited := s.Exited()
	go func() {
		<-exited
		if _, expected := s.mayEnd.Load(exited); !expected {
			log, _ := os.ReadFile(s.LogFile)
			log = bytes.TrimSpace(log)
			s.testbed.fail("%s ended without a fault, with exit code %d: %s", s.Name, s.ExitCode(), log[bytes.LastIndexByte(log, '\n')+1:])
		}
	}()
	return nil
}

// awaitLine waits until the current process has printed a line, and fails the run if it does not do that.
func (s *server) awaitLine(ctx context.Context, line string) {
	for log := ""; !strings.Contains(log, line); log, _ = s.Output() {
		if !retry.Sleep(ctx, 20*time.Millisecond) {
			s.testbed.fail("%s does not print %q", s.Name, line)
			return
		}
	}
}

// expectEnd marks that the current process may end.
func (s *server) expectEnd() { s.mayEnd.Store(s.Exited(), true) }

// end kills the process without failing the run.
func (s *server) end() {
	s.expectEnd()
	s.Kill()
}

// awaitFailure waits until a member that cannot work has ended with an error, and fails the run if it does not do that.
func (s *server) awaitFailure(why string) {
	select {
	case <-s.Exited():
		if s.ExitCode() == 0 {
			s.testbed.fail("%s ended with exit code 0, although %s", s.Name, why)
		}
	case <-time.After(recovery):
		s.testbed.fail("%s still runs, although %s", s.Name, why)
		s.Kill()
	}
}

// overlap begins a fault of which several may be active, and counts them. Only the one that ends last calls end.
func (s *server) overlap(active *int, begin, end func()) func() {
	s.mu.Lock()
	defer s.mu.Unlock()
	*active++
	begin()
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if *active--; *active == 0 {
			end()
		}
	}
}

// kill kills the process, and returns the function that starts a new one.
func (s *server) kill() (restart func()) {
	return s.overlap(&s.down, s.end, func() { s.testbed.check(s.start()) })
}

// stop is like kill, with SIGSTOP and SIGCONT.
func (s *server) stop() (resume func()) {
	return s.overlap(&s.stopped, func() { s.Signal(syscall.SIGSTOP) }, func() { s.Signal(syscall.SIGCONT) })
}

// removeData empties the data directory, which may be a mount point.
func (s *server) removeData() {
	files, _ := filepath.Glob(filepath.Join(s.DataDir, "*"))
	for _, file := range files {
		s.testbed.check(os.RemoveAll(file))
	}
}
