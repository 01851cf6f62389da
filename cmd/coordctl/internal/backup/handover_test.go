package backup

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/coordd/coordd/cmd/coordctl/internal/fileowner"
	"github.com/coordd/coordd/cmd/coordctl/internal/fileowner/ownertest"
	"github.com/coordd/coordd/e2e/testenv"
)

func TestHandoverChoosesTheOwner(t *testing.T) {
	root, service, other := fileowner.Account{}, fileowner.Account{UID: 1234, GID: 1234}, fileowner.Account{UID: 5678, GID: 5678}
	for name, c := range map[string]struct {
		dir  string
		want fileowner.Account
	}{
		"of root":               {ownertest.TempDir(t, root), root},
		"of another user":       {ownertest.TempDir(t, other), other},
		"new, at another user":  {ownertest.TempDir(t, other) + "/new", root},
		"new, at the service":   {ownertest.TempDir(t, service) + "/new/deep", service},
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
	service := fileowner.Account{UID: 1234, GID: 1234}
	dir, outside := ownertest.TempDir(t, service), t.TempDir()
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
	ownertest.Expect(t, fileowner.Account{}, outside, ".", "hard", "soft")
}
