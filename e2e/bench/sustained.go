package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"github.com/coordd/coordd/coordd/secret"
	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/recipes/connection"
)

// sustainedRun shows that a cluster with default settings can take locks at full speed for as long as it runs. Go and Python
// lock a new name in each call, a continuous backup runs, and each member restarts once.
type sustainedRun struct {
	*cluster.Cluster
	coordctl    []string    // the program, and the flags that make it root
	credentials string      // the directory of lockUser
	tls         *tls.Config // for the metrics
	root        *clientv3.Client
	backup      *continuousBackup

	begin  time.Time
	length time.Duration

	goLocks, pythonLocks tally
	peaks                peaks
}

// sustain runs the load for length, and prints what it has measured. It fails unless the cluster could go on like that.
func sustain(t *experiment.T, coordd string, length time.Duration) {
	r := startSustained(t, coordd)
	r.begin, r.length = time.Now(), length

	tasks, ctx := errgroup.WithContext(t)
	for _, task := range []func(*experiment.T){r.lockFromGo, r.lockFromPython, r.restartMembers, r.sample, r.showProgress} {
		tasks.Go(func() error { return experiment.Run(ctx, task) })
	}
	t.Check(tasks.Wait())

	r.requireMembers(t)
	revision := must.Get(r.root.Get(t, lockPrefix)).Header.Revision
	backupErr := r.backup.await(t, revision)

	r.printSummary(revision)
	t.Check(errors.Join(r.goLocks.check("Go"), r.pythonLocks.check("Python"), r.peaks.check(), backupErr))
}

// startSustained starts three members with --join and a secret, creates lockUser, and starts the backup.
func startSustained(t *experiment.T, coordd string) *sustainedRun {
	dir := t.TempDir()
	fmt.Println("Data, logs and the backup are in", dir, "until the end.")
	secretFile := filepath.Join(dir, "secret")
	t.Check(os.WriteFile(secretFile, []byte(secret.New()+"\n"), 0o600))

	// The secret brings TLS. Plain only leaves out the flag with which tests make logins cheaper.
	c := must.Get(cluster.Start(t, cluster.Spec{Program: coordd, Dir: dir, Size: 3, Join: 3, SecretFile: secretFile, Plain: true}))
	t.Cleanup(c.Kill)

	r := &sustainedRun{Cluster: c, credentials: filepath.Join(dir, lockUser), tls: must.Get(secret.ClientConfig(secretFile))}
	r.coordctl = []string{
		filepath.Join(filepath.Dir(coordd), "coordctl"), "--secret-file", secretFile, "--endpoints", strings.Join(c.Endpoints(), ","),
	}
	t.Check(experiment.Exec(r.command("credentials", "new", lockUser, "--lock-prefix", lockPrefix, "--dir", r.credentials)))

	r.root = must.Get(connection.Open(t, c.Endpoints(), connection.Identity{Secret: secret.Access(secretFile)}))
	t.Cleanup(func() { r.root.Close() })

	backupDir := filepath.Join(dir, "backup")
	r.backup = startBackup(t, r.command("backup", "run", backupDir), backupDir)
	t.Check(r.backup.await(t, must.Get(r.root.Get(t, lockPrefix)).Header.Revision))
	return r
}

// command returns a command of coordctl that runs as the user root.
func (r *sustainedRun) command(args ...string) *exec.Cmd {
	return exec.Command(r.coordctl[0], slices.Concat(r.coordctl[1:], args)...)
}

func (r *sustainedRun) elapsed() time.Duration { return time.Since(r.begin) }

// over reports whether the load must end.
func (r *sustainedRun) over() bool { return r.elapsed() >= r.length }

// restartMembers restarts one member in the middle of each third of the run, as a service manager does.
func (r *sustainedRun) restartMembers(t *experiment.T) {
	share := r.length / time.Duration(len(r.Members))
	for i, m := range r.Members {
		t.Sleep(time.Duration(i)*share + share/2 - r.elapsed())
		r.requireMembers(t)

		stopped := time.Now()
		m.Stop()
		t.Check(m.Start())

		starting, cancel := context.WithTimeout(t, 5*time.Minute)
		t.Cleanup(cancel)
		t.Check(m.AwaitReady(starting))
		r.printf("%s has restarted in %v", m.Name, time.Since(stopped).Round(100*time.Millisecond))
	}
}

// requireMembers ends the run if a member has ended by itself. A restart would hide that.
func (r *sustainedRun) requireMembers(t *experiment.T) {
	for _, m := range r.Members {
		if !m.Running() {
			t.Fatalf("%s has ended. Its log:\n%s", m.Name, must.Get(m.Output()))
		}
	}
}
