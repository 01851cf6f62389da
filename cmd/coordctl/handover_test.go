package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/coordd/coordd/e2e/testenv"
)

func expectOwner(t *testing.T, want account, dir string, names ...string) {
	t.Helper()
	for _, name := range names {
		info, err := os.Stat(filepath.Join(dir, name))
		testenv.Must(t, err)
		if got := ownerOf(info); got != want {
			t.Errorf("%s belongs to %#v, want %#v", name, got, want)
		}
	}
}

// dirOf returns an empty directory with an owner.
func dirOf(t *testing.T, owner account) string {
	t.Helper()
	testenv.NeedRoot(t)
	dir := t.TempDir()
	testenv.Must(t, os.Chown(dir, owner.uid, owner.gid))
	return dir
}

func TestRestoreGivesTheFilesToTheOwnerOfTheDirectory(t *testing.T) {
	owner := account{1234, 5678}
	data, log := dirOf(t, owner), dirOf(t, owner)
	testenv.Must(t, os.Mkdir(filepath.Join(data, "lost+found"), 0o700))
	code, _, stderr := inProcess(t, "snapshot", "restore", backupFile(t), "--data-dir", data, "--wal-dir", log)
	if code != 0 || !strings.Contains(stderr, data+" belong to user") {
		t.Fatalf("exit code %d: %s", code, stderr)
	}
	expectOwner(t, owner, data, "member", "member/lock", "member/snap", "member/snap/db")
	expectOwner(t, account{}, data, "lost+found")
	segments, err := os.ReadDir(log)
	testenv.Must(t, err)
	expectOwner(t, owner, log, segments[0].Name())
}

func TestHandoverChoosesTheOwner(t *testing.T) {
	root, service, other := account{}, account{1234, 1234}, account{5678, 5678}
	for name, c := range map[string]struct {
		dir  string
		want account
	}{
		"of root":               {dirOf(t, root), root},
		"of another user":       {dirOf(t, other), other},
		"new, at another user":  {dirOf(t, other) + "/new", root},
		"new, at the service":   {dirOf(t, service) + "/new/deep", service},
		"new, beside the units": {serviceDataDir + "-never-created", service},
	} {
		h := planHandover(c.dir, service)
		if h.to != c.want {
			t.Errorf("%s: the files go to %v, want %v", name, h.to, c.want)
		}
		h.close()
	}
}

func TestHandoverFollowsNoLink(t *testing.T) {
	service := account{1234, 1234}
	dir, outside := dirOf(t, service), t.TempDir()
	whole, replaced := planHandover(dir, service), planHandover(dir+"/new", service)
	defer whole.close()
	defer replaced.close()
	for name, link := range map[string]func(string, string) error{"hard": os.Link, "soft": os.Symlink} {
		testenv.Must(t, os.WriteFile(filepath.Join(outside, name), nil, 0o600))
		testenv.Must(t, link(filepath.Join(outside, name), filepath.Join(dir, name)))
	}
	testenv.Must(t, os.Symlink(outside, dir+"/new"))
	testenv.Must(t, whole.chownAll())
	if replaced.chownAll() == nil {
		t.Error("the handover accepts a link in place of its directory")
	}
	expectOwner(t, account{}, outside, ".", "hard", "soft")
}
