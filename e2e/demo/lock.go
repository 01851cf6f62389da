package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"

	"github.com/fatih/color"

	"github.com/coordd/coordd/coordd/local"
	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/must"
)

// countUnderLock lets three workers count in one file. The first is frozen between its read and its write, until the two others
// have counted. Without the fencing token, its late write would undo their work.
func (d *demo) countUnderLock(t *experiment.T) claim {
	path := filepath.Join(d.dir, "counter")
	t.Check(os.WriteFile(path, []byte("0"), 0o600))
	d.line(color.Reset, "lock", "3 workers each add 1 to the number in a file, under one lock")

	frozen := d.startWorker(t, "w1", path)
	t.Check(frozen.cmd.Process.Signal(syscall.SIGSTOP))
	d.line(color.FgBlue, frozen.name, "%s; the others wait until its lock has expired", alarming.Sprint("is frozen before its write"))

	var codes []int
	for _, name := range []string{"w2", "w3"} {
		codes = append(codes, d.finishWorker(t, d.startWorker(t, name, path)))
	}

	t.Check(frozen.cmd.Process.Signal(syscall.SIGCONT))
	d.line(color.FgBlue, frozen.name, "wakes up")
	return checkCount(must.Get(readNumber(path)), codes, d.finishWorker(t, frozen))
}

// checkCount checks the number in the file, and the exit codes of the healthy workers and of the frozen one.
func checkCount(number int, healthy []int, frozen int) claim {
	c := claim{what: "the frozen worker's late write was refused, and no other write was lost"}
	if frozen != exitRefused {
		c.wrong = append(c.wrong, fmt.Sprintf("the frozen worker exited with %d", frozen))
	}
	for _, code := range healthy {
		if code != 0 {
			c.wrong = append(c.wrong, fmt.Sprintf("a healthy worker exited with %d", code))
		}
	}
	if number != len(healthy) {
		c.wrong = append(c.wrong, fmt.Sprintf("the file has %d after %d writes", number, len(healthy)))
	}
	return c
}

// worker is a process that runs [work].
type worker struct {
	name   string
	cmd    *exec.Cmd
	alive  context.Context
	input  io.Closer
	output *bufio.Scanner
}

// startWorker returns when the new worker holds the lock and has read the file.
func (d *demo) startWorker(t *experiment.T, name, path string) *worker {
	args := append([]string{"-worker", path}, d.store.Endpoints()...)
	w := &worker{name: name, cmd: exec.CommandContext(t, must.Get(os.Executable()), args...)}
	w.input = must.Get(w.cmd.StdinPipe())

	log := must.Get(os.Create(filepath.Join(d.dir, name+".log")))
	defer log.Close()
	w.cmd.Stderr = log

	// The pipe of StdoutPipe would close when the process exits, perhaps before its last line is read.
	output, stdout, err := os.Pipe()
	t.Check(err)
	t.Cleanup(func() { output.Close() })
	defer stdout.Close()
	w.cmd.Stdout, w.output = stdout, bufio.NewScanner(output)

	w.alive = must.Get(local.Start(w.cmd, nil))
	d.showNextLine(t, w)
	return w
}

// finishWorker lets a worker write, and returns its exit code.
func (d *demo) finishWorker(t *experiment.T, w *worker) int {
	t.Check(w.input.Close())
	d.showNextLine(t, w)
	<-w.alive.Done()
	return w.cmd.ProcessState.ExitCode()
}

func (d *demo) showNextLine(t *experiment.T, w *worker) {
	if !w.output.Scan() {
		t.Check(context.Cause(t))
		t.Fatalf("the worker %s has exited early", w.name)
	}
	d.line(color.FgBlue, w.name, "%s", w.output.Text())
}
