package config

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/coordd/coordd/e2e/testenv"
)

func TestCheckUnitVariables(t *testing.T) {
	environ := []string{"COORDD_DATA_DIR=/var/lib/coordd", "COORDD_ZONE=rack-7"}
	for text, want := range map[string]string{
		"COORDD_ZONE=rack-7\r\n":                       "",
		"  COORDD_ZONE = overridden-by-a-drop-in\n":    "",
		"\ufeff# COORDD_JOIN=s3cret\nCOORDD_ZONE=a\n":  "",
		"a comment without its sign\n":                 "",
		"export COORDD_ZONE=rack-7\n":                  "", // it has that value anyway
		"\ufeffCOORDD_JOIN=s3cret\n":                   "ignores COORDD_JOIN after a byte-order mark",
		"# members\nexport COORDD_JOIN=s3cret\n":       ":2: systemd ignores this line: write COORDD_JOIN=value",
		"export COORDD_DATA_DIR=/srv/s3cret\n":         "write COORDD_DATA_DIR=value",
		"export\tBACKUP_KEEP=s3cret\n":                 "write BACKUP_KEEP=value",
		"COORDD_JOIN: s3cret\n":                        "write COORDD_JOIN=value",
		"\u00a0COORDD_JOIN=s3cret\n":                   "write COORDD_JOIN=value",
		"COORDD_ZONE=rack-7\n\ufeffCOORDD_JOIN=s3cret": "write COORDD_JOIN=value",
		"COORDD_NAME=s3cret\xe9\n":                     "the value of COORDD_NAME is not UTF-8",
		"\xff\xfeC\x00O\x00":                           "save it as UTF-8",
	} {
		path := filepath.Join(t.TempDir(), "coordd.env")
		testenv.Must(t, os.WriteFile(path, []byte(text), 0o600))

		got := ""
		if err := CheckUnitVariables(path, environ); err != nil {
			got = err.Error()
		}
		if (got == "") != (want == "") || !strings.Contains(got, want) || strings.Contains(got, "s3cret") {
			t.Errorf("%q: the error is %q, want %q and no value", text, got, want)
		}
	}

	testenv.Must(t, CheckUnitVariables(filepath.Join(t.TempDir(), "missing.env"), nil))
}
