package main

import (
	"io"
	"os"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/coordd/coordd/cmd/internal/variables/variablestest"
	"github.com/coordd/coordd/e2e/testenv"
)

func TestVariablesAreKnown(t *testing.T) {
	root := newCommand(io.Discard)
	root.InitDefaultVersionFlag() // container images set COORDD_VERSION
	ofClients := []string{"CREDENTIALS", "DUE", "ENCLOSING_HOLDS"}
	variablestest.Compare(t, "COORDD_", []*pflag.FlagSet{root.Flags()}, ofClients...)
}

func TestBackupRefusesMisspelledSettings(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, c := range []struct{ file, names, want string }{
		{},
		{file: "BACKUP_KEEP=90d\nCOORDCTL_ENDPOINTS=a\nCOORDD_CREDENTIALS=c\nRCLONE_BWLIMIT=1M", names: "BACKUP_KEEP TMPDIR"},
		{file: "BACKUP_KEPP=90d", want: "backup.env:1: BACKUP_KEPP is not a setting, and the nearest one is BACKUP_KEEP:"},
		{file: "BAKCUP_KEEP=90d", want: "the nearest one is BACKUP_KEEP:"},
		{file: "COORDD_ENDPOINTS=a", want: "the nearest one is COORDCTL_ENDPOINTS:"},
		{file: "KEEP=90d", want: "KEEP is not a setting, and the nearest one is BACKUP_KEEP:"},
		{file: "--keep=90d", want: "--keep is not a setting, and the nearest one is BACKUP_KEEP:"},
		{file: "--user=a", want: "the nearest one is COORDCTL_USER:"},
		{file: "USER=a\nPATH=/bin\nDEBUG=1\nHOME=/"},
		{names: "BACKUP_KEEP COORDCTL_USR", want: "COORDCTL_USR is not a setting, and the nearest one is COORDCTL_USER:"},
	} {
		testenv.Must(t, os.WriteFile("backup.env", []byte(c.file), 0o600))
		cmd := newCommand(io.Discard)
		cmd.SetArgs(strings.Fields("__check-backup backup.env " + c.names))
		wantError(t, cmd.Execute(), c.want)
	}
}

func TestBackupRefusesAMisnamedFile(t *testing.T) {
	t.Chdir(t.TempDir())
	testenv.Must(t, os.WriteFile("backup.env", []byte("#BACKUP_KEEP=7d"), 0o600)) // as from the package
	testenv.Must(t, os.WriteFile("coordd-backup.env", []byte("BACKUP_KEEP=90d"), 0o600))
	cmd := newCommand(io.Discard)
	cmd.SetArgs([]string{"__check-backup", "backup.env"})
	wantError(t, cmd.Execute(), "coordd-backup.env is not read: move its settings to backup.env")
}

// wantError checks that err contains a text, or that it is nil if the text is empty.
func wantError(t *testing.T, err error, want string) {
	t.Helper()
	got := ""
	if err != nil {
		got = err.Error()
	}
	if (got == "") != (want == "") || !strings.Contains(got, want) {
		t.Errorf("the error is %q, want %q", got, want)
	}
}
