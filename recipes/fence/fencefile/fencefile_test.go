//go:build unix && !aix && !solaris

package fencefile

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/coordd/coordd/recipes/fence"
)

const lock = "/coordd/locks/report"

func TestMain(m *testing.M) {
	if path := os.Getenv("FENCEFILE_CHILD"); path != "" {
		child(path)
	}
	os.Exit(m.Run())
}

// child is a holder in its own process. On request it writes its name with the token of revision 5: "write" writes at
// once, "hang" is admitted and never writes.
func child(path string) {
	f := File{Path: path, Resource: lock}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		err := f.Do(context.Background(), granted(5), func() error {
			if lines.Text() == "hang" {
				fmt.Println("hanging")
				lines.Scan() // until it is killed: no more input comes
			}
			return replace(path, []byte("child"), 0o600)
		})
		fmt.Println(errors.Is(err, fence.ErrStale), err == nil)
	}
	os.Exit(0)
}

type process struct {
	*exec.Cmd
	in  io.Writer
	out *bufio.Scanner
}

func startChild(t *testing.T, path string) *process {
	t.Helper()
	p := &process{Cmd: exec.Command(os.Args[0])}
	p.Env = append(os.Environ(), "FENCEFILE_CHILD="+path)
	p.Stderr = os.Stderr
	in, errIn := p.StdinPipe()
	out, errOut := p.StdoutPipe()
	if err := errors.Join(errIn, errOut, p.Start()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = p.Process.Kill(); _ = p.Wait() })
	p.in, p.out = in, bufio.NewScanner(out)
	return p
}

func (p *process) say(line string) string {
	if _, err := fmt.Fprintln(p.in, line); err != nil {
		return err.Error()
	}
	p.out.Scan()
	return p.out.Text()
}

func granted(revision int64) fence.Token {
	token, err := fence.New(fence.Fields{Cluster: 1, Mode: fence.Exclusive, Resource: lock, Revision: revision, Key: fmt.Sprint(revision)})
	if err != nil {
		panic(err)
	}
	return token
}

func newFile(t *testing.T) File {
	return File{Path: filepath.Join(t.TempDir(), "report"), Resource: lock}
}

func content(t *testing.T, f File) string {
	t.Helper()
	data, err := os.ReadFile(f.Path)
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}

func TestStaleProcessIsRefused(t *testing.T) {
	f := newFile(t)
	old := startChild(t, f.Path)
	if got := old.say("write"); got != "false true" {
		t.Fatalf("the child answered %s to its first write, want false true", got)
	}
	if err := f.Advance(t.Context(), granted(6)); err != nil {
		t.Fatal(err)
	}
	if got := content(t, f); got != "child" {
		t.Fatalf("the new holder reads %q, want child", got)
	}
	if got := old.say("write"); got != "true false" {
		t.Errorf("the child answered %s to its late write, want true false", got)
	}
	if err := f.WriteFile(t.Context(), granted(6), []byte("mine"), 0o600); err != nil {
		t.Fatal(err)
	}
	if got := content(t, f); got != "mine" {
		t.Errorf("the file has %q, want mine", got)
	}
	if _, err := os.Stat(f.Path + ".tmp"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("Stat of the temporary file: %v, want ErrNotExist", err)
	}
}

// A process that dies in its write does not block the others, and its mark remains.
func TestKilledInTheWrite(t *testing.T) {
	defer syscall.Umask(syscall.Umask(0o022)) // the file's mode depends on it
	f := newFile(t)
	old := startChild(t, f.Path)
	if got := old.say("hang"); got != "hanging" {
		t.Fatalf("the child answered %s, want hanging", got)
	}
	ctx, cancel := context.WithCancelCause(t.Context())
	enough := errors.New("enough")
	cancel(enough)
	if err := f.Advance(ctx, granted(6)); !errors.Is(err, enough) {
		t.Errorf("Advance while another process writes: %v", err)
	}
	for _, name := range []string{f.Path + ".tmp", f.Path + ".fence.tmp"} { // leftovers of its write
		if err := os.WriteFile(name, []byte("half"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if err := errors.Join(old.Process.Kill(), f.WriteFile(t.Context(), granted(6), []byte("mine"), 0o640)); err != nil {
		t.Fatal(err)
	}
	if err := f.Advance(t.Context(), granted(5)); !errors.Is(err, fence.ErrStale) {
		t.Errorf("Advance with an older token: %v, want ErrStale", err)
	}
	info, err := os.Stat(f.Path)
	if got := content(t, f); err != nil || got != "mine" || info.Mode().Perm() != 0o640 {
		t.Errorf("the file has %q, %v, %v, want mine with mode 0640", got, info, err)
	}
}

func TestRefusedWriteChangesNothing(t *testing.T) {
	f := newFile(t)
	other := f
	other.Resource = "/coordd/locks/other"
	if err := other.WriteFile(t.Context(), granted(9), nil, 0o600); !errors.Is(err, fence.ErrIncomparable) {
		t.Errorf("WriteFile with a token of another lock: %v", err)
	}
	if entries, err := os.ReadDir(filepath.Dir(f.Path)); err != nil || len(entries) != 0 {
		t.Errorf("the refused write left files: %v, %v", entries, err)
	}
	broken := errors.New("broken")
	if err := f.Do(t.Context(), granted(7), func() error { return broken }); !errors.Is(err, broken) {
		t.Errorf("Do with a write that fails: %v", err)
	}
	if err := f.Advance(t.Context(), granted(6)); !errors.Is(err, fence.ErrStale) {
		t.Errorf("Advance below the mark of a failed write: %v, want ErrStale", err)
	}
}

// A damaged mark never counts as a missing one.
func TestDamagedMarkRefusesEverybody(t *testing.T) {
	for _, text := range []string{"", "\n", "garbage\n", granted(5).String() + " " + granted(5).String()} {
		f := newFile(t)
		if err := os.WriteFile(f.Path+".fence", []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		err := f.WriteFile(t.Context(), granted(9), []byte("mine"), 0o600)
		if _, statErr := os.Stat(f.Path); !errors.Is(err, fence.ErrMalformed) || !errors.Is(statErr, fs.ErrNotExist) {
			t.Errorf("WriteFile with the damaged mark %q: %v; Stat of the file: %v", text, err, statErr)
		}
	}
}

// Many writers race. Each acknowledged write has a token above those of all writes acknowledged before.
func TestWritersRace(t *testing.T) {
	f := newFile(t)
	var wait sync.WaitGroup
	for writer := range 4 {
		wait.Go(func() {
			for i := range 12 {
				revision := int64(1 + i*4 + (i+writer)%4)
				err := f.Do(t.Context(), granted(revision), func() error { return raiseTo(f.Path, revision) })
				if err != nil && !errors.Is(err, fence.ErrStale) {
					t.Error(err)
				}
			}
		})
	}
	wait.Wait()
	if got := content(t, f); got != "48" {
		t.Errorf("the last write is of revision %s, want 48", got)
	}
	if data, err := os.ReadFile(f.Path + ".fence"); err != nil || !strings.HasPrefix(string(data), granted(48).String()+" ") {
		t.Errorf("the mark is %q, %v", data, err)
	}
}

// raiseTo writes the revision, and fails if the file has a higher one.
func raiseTo(path string, revision int64) error {
	data, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if current, _ := strconv.ParseInt(string(data), 10, 64); current > revision {
		return fmt.Errorf("the write of revision %d was admitted after %d", revision, current)
	}
	return os.WriteFile(path, []byte(fmt.Sprint(revision)), 0o600)
}
