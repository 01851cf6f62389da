package systemd

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/coordd/coordd/e2e/testenv"
)

func TestPullsInWithoutARuntimeLink(t *testing.T) {
	for name, c := range map[string]struct {
		path, text string
		want       bool
	}{
		"link":                   {"fs.target.wants/statd.service", "", true},
		"link between aliases":   {"nfs.target.requires/status.service", "", true},
		"link of another unit":   {"other.target.wants/statd.service", "", false},
		"link to another unit":   {"fs.target.wants/other.service", "", false},
		"setting":                {"fs.target", "[Unit]\nWants=other.service statd.service\n", true},
		"setting in a drop-in":   {"fs.target.d/own.conf", "[Unit]\nRequires=statd.service\n", true},
		"setting that is no use": {"fs.target", "[Unit]\nAfter=statd.service\n#Wants=statd.service\n", false},
	} {
		dir := t.TempDir()
		path := filepath.Join(dir, c.path)
		testenv.Must(t, os.MkdirAll(filepath.Dir(path), 0o700))
		testenv.Must(t, os.WriteFile(path, []byte(c.text), 0o600))

		target := Unit{Names: []string{"fs.target", "nfs.target"}, File: dir + "/fs.target", DropIns: []string{dir + "/fs.target.d/own.conf"}}
		daemon := Unit{Names: []string{"statd.service", "status.service"}}
		if got := target.pullsIn(&daemon, []string{dir}); got != c.want {
			t.Errorf("%s: the target pulls the daemon in: %t, want %t", name, got, c.want)
		}
	}
}
