package variables

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/coordd/coordd/e2e/testenv"
)

func TestCheckFile(t *testing.T) {
	settings := []string{"LOCKSMITHCTL_CHECK", "LOCKSMITHCTL_DEADLINE", "LOCKSMITHCTL_NAME", "LOCKSMITHCTL_TIMEOUT", "LOCKSMITHCTL_TTL"}
	for text, want := range map[string]string{
		"LOCKSMITHCTL_NAME=s3cret\nLOCKSMITHCTL_TTL=\nLOCKSMITHCTL_etcd_cafile=a\n":        "",
		"COORDD_CREDENTIALS=a\nLOCKSMITHD_STORE_TIMEOUT=1s\nCOORDCTL_USER=a\nBACKUP_KEEP=": "",
		"# LOCKSMITHCTL_NAEM=a\n; COORDD_JION=a\nBackup of a=b\nPGHOST=a\n":                "",
		"MY_LOCKSMITHCTL_NAME=a\nTIMEOUT=1\nTZ=UTC\nETCD_JION=a":                           "",
		"LOCKSMITHCTL_CHECK='env\nBACKUP_DIR=a probe'\n":                                   "",

		"LOCKSMITHCTL_NAEM=s3cret":               ":1: LOCKSMITHCTL_NAEM is not a setting, and the nearest one is LOCKSMITHCTL_NAME:",
		"\r\nexport LOCKSMITHCTL_TLL=s3cret\r\n": ":2: LOCKSMITHCTL_TLL is not a setting, and the nearest one is LOCKSMITHCTL_TTL:",
		"locksmithctl_naem=s3cret":               "is LOCKSMITHCTL_NAME:",
		"LOCKSMITHCTL-NAME=s3cret":               "is LOCKSMITHCTL_NAME:",
		"LOCKSMITH_NAME=s3cret":                  "is LOCKSMITHCTL_NAME:",
		"LOCKSMITHD_NAME=s3cret":                 "is LOCKSMITHCTL_NAME:",
		"LOCKSMITHCTL_CHEK=":                     "is LOCKSMITHCTL_CHECK:",
		"LOCKSMITCTL_NAME=s3cret":                "is LOCKSMITHCTL_NAME:",
		"OLCKSMITCTL_NAME=s3cret":                "is LOCKSMITHCTL_NAME:",
		"NAME=s3cret":                            "is LOCKSMITHCTL_NAME:",
		"--ttl=s3cret":                           "is LOCKSMITHCTL_TTL:",
		"BACKUP_DIR=s3cret":                      "BACKUP_DIR is not a setting: remove it",
		"BACKUP_DIR=s3cret\nCOORDINATOR=s3cret":  ":2: COORDINATOR is not a setting",
	} {
		path := filepath.Join(t.TempDir(), "a.env")
		testenv.Must(t, os.WriteFile(path, []byte(text), 0o600))

		got := ""
		if err := CheckFile(path, settings); err != nil {
			got = err.Error()
		}
		if (got == "") != (want == "") || !strings.Contains(got, want) || strings.Contains(got, "s3cret") {
			t.Errorf("%q: the error is %q, want %q and no value", text, got, want)
		}
	}

	testenv.Must(t, CheckFile(filepath.Join(t.TempDir(), "missing.env"), settings))
}

func TestDistance(t *testing.T) {
	for pair, want := range map[[2]string]int{
		{"", ""}: 0, {"JOIN", "JOIN"}: 0, {"", "JOIN"}: 4, {"JION", "JOIN"}: 1, {"OJNI", "JOIN"}: 2,
		{"JON", "JOIN"}: 1, {"KEPP", "KEEP"}: 1, {"KITTEN", "SITTING"}: 3,
	} {
		if there, back := distance(pair[0], pair[1]), distance(pair[1], pair[0]); there != want || back != want {
			t.Errorf("%q: %d, and back %d, want %d", pair, there, back, want)
		}
	}
}

// TestShippedNamesAreKnown finds the variables that are no flags, and examples in the manual that a unit would refuse.
func TestShippedNamesAreKnown(t *testing.T) {
	noSettings := strings.Fields(`
		COORDD_BARRIER COORDD_GENERATION COORDD_LOCK COORDD_LOCK_KEY COORDD_LOCK_REV COORDD_LOCK_REVISION COORDD_SLOT
		COORDD_SORT_KEY COORDD_TOKEN LOCKSMITH_BOOT_ID LOCKSMITH_FENCE LOCKSMITH_GROUP LOCKSMITH_HOOK LOCKSMITH_HOSTNAME
		LOCKSMITH_MACHINE_ID LOCKSMITH_NODE LOCKSMITH_REASON LOCKSMITH_REBOOTED LOCKSMITH_RUNNING_JOBS LOCKSMITH_ZONE`) // our programs set them for others
	noSettings = append(noSettings, "COORDD_IMAGE", "COORDD_PORT") // of Compose and Kubernetes
	noSettings = append(noSettings, "COORDD_JION")                 // the manual's example of a mistake

	word := regexp.MustCompile(`\b(COORD|LOCKSMITH|BACKUP)[A-Z]*(_[A-Z0-9]+)+\b`)
	root := os.DirFS("../../..")
	visit := func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case slices.Contains([]string{"testdata", "node_modules", "test", "tests"}, entry.Name()):
			return fs.SkipDir
		case !entry.Type().IsRegular(), strings.HasSuffix(path, "_test.go"), entry.Name() == "known.txt":
			return nil
		}

		text, err := fs.ReadFile(root, path)
		if !slices.ContainsFunc([]string{"COORD", "LOCKSMITH", "BACKUP"}, func(s string) bool { return strings.Contains(string(text), s) }) {
			return err
		}
		for _, name := range word.FindAllString(string(text), -1) {
			if !IsKnown(name) && !slices.Contains(noSettings, name) {
				t.Errorf("%s has %s: if a program reads it, add it to known.txt", path, name)
			}
		}
		return nil
	}
	for _, dir := range []string{"README.md", "cmd", "coordd", "deploy", "docs", "locksmith", "recipes"} {
		testenv.Must(t, fs.WalkDir(root, dir, visit))
	}
}
