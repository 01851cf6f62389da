package main

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/coordd/coordd/coordd/datatool"
	"github.com/coordd/coordd/coordd/local"
	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/must"
)

// continuousBackup is a process of 'coordctl backup run'.
type continuousBackup struct {
	cmd   *exec.Cmd
	dir   string
	alive context.Context // ends when the process has
}

// startBackup starts the command that saves into dir. It ends with the experiment.
func startBackup(t *experiment.T, cmd *exec.Cmd, dir string) *continuousBackup {
	cmd.Stderr = os.Stderr
	alive := must.Get(local.Start(cmd, nil))
	t.Cleanup(func() {
		_ = cmd.Process.Kill() // it may have ended
		<-alive.Done()
	})
	return &continuousBackup{cmd: cmd, dir: dir, alive: alive}
}

// await waits until the backup can restore each revision from its first one up to this one.
func (b *continuousBackup) await(t *experiment.T, revision int64) error {
	deadline := time.Now().Add(time.Minute)
	for {
		err := b.check(revision)
		if err == nil || time.Now().After(deadline) {
			return err
		}
		t.Sleep(100 * time.Millisecond)
	}
}

func (b *continuousBackup) check(revision int64) error {
	if b.alive.Err() != nil {
		return fmt.Errorf("the backup has stopped: %v", b.cmd.ProcessState)
	}

	ranges, err := datatool.ListBackup(b.dir)
	if err != nil {
		return fmt.Errorf("list the backup: %w", err)
	}
	if len(ranges) > 1 {
		return fmt.Errorf("the backup has a gap: %v", ranges)
	}
	if len(ranges) == 0 || ranges[0].LastRevision < revision {
		return fmt.Errorf("the backup does not reach revision %d: %v", revision, ranges)
	}
	return nil
}

// bytes returns the size of the backup's files. It leaves out those that the backup renames or deletes meanwhile.
func (b *continuousBackup) bytes() (total int64) {
	_ = filepath.Walk(b.dir, func(_ string, info fs.FileInfo, err error) error { // this function returns no error
		if err == nil && !info.IsDir() {
			total += info.Size()
		}
		return nil
	})
	return total
}
