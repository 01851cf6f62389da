package config

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/coordd/coordd/e2e/testenv"
)

func TestCheckUnitVariables(t *testing.T) {
	environ := []string{"INVOCATION_ID=1", "COORDD_DATA_DIR=/var/lib/coordd", "COORDD_ZONE=rack-7"}
	isSetting := func(name string) bool { return strings.HasPrefix(name, "COORDD_") && name != "COORDD_ONE" }
	for text, want := range map[string]string{
		"COORDD_ZONE=rack-7\r\n":                      "",
		"  COORDD_ZONE = overridden-by-a-drop-in\n":   "",
		"\ufeff# COORDD_JOIN=s3cret\nCOORDD_ZONE=a\n": "",
		"a comment without its sign\n":                "",
		"export COORDD_ZONE=rack-7\n":                 "", // it has that value anyway
		"COORDD_ZONE=rack-7\nexport COORDD_ZONE\n":    "",
		"# a newer systemd \\\nCOORDD_ZONE=rack-7\n":  "",
		"COORDD_ZONE=coordd_one=a,$COORDD_JOIN\n":     "",
		"export OTHER_PROGRAM=s3cret\n":               "",

		"COORDD_JOIN=s3cret\n":                        ":1: systemd has not taken COORDD_JOIN", // for whatever reason
		"# members\nexport COORDD_JOIN=s3cret\n":      ":2: systemd has not taken COORDD_JOIN",
		"Environment=COORDD_JOIN=s3cret\n":            "COORDD_JOIN",
		"COORDD_ZONE=rack-7 COORDD_JOIN=s3cret\n":     "COORDD_JOIN",
		"COORDD_ZONE=rack-7 \\\nCOORDD_JOIN=s3cret\n": "COORDD_JOIN",
		"TZ=\"UTC\nCOORDD_JOIN=s3cret\n":              "COORDD_JOIN",
		"coordd_join=s3cret\n":                        "COORDD_JOIN",
		"COORDD_JOIN: s3cret\n":                       "COORDD_JOIN",
		"COORDD_INITIAL-CLUSTER=s3cret\n":             "COORDD_INITIAL-CLUSTER",
		"\xff\xfeC\x00O\x00":                          "save it as UTF-8",

		// The unit has a default for this variable.
		"export COORDD_DATA_DIR=/s3cret\n":        "COORDD_DATA_DIR",
		"\ufeffCOORDD_DATA_DIR=/s3cret\n":         "COORDD_DATA_DIR",
		"\n\ufeffCOORDD_DATA_DIR=/s3cret":         "COORDD_DATA_DIR",
		"\u00a0COORDD_DATA_DIR=/s3cret\n":         "COORDD_DATA_DIR",
		"# old \\\r\nCOORDD_DATA_DIR=/s3cret\r\n": "COORDD_DATA_DIR",
		"COORDD_DATA_DIR=/s3cret\xe9\n":           "COORDD_DATA_DIR",
		"COORDD_DATA_DIR /s3cret\n":               "COORDD_DATA_DIR",
	} {
		path := filepath.Join(t.TempDir(), "coordd.env")
		testenv.Must(t, os.WriteFile(path, []byte(text), 0o600))

		got := ""
		if err := CheckUnitVariables(path, isSetting, environ); err != nil {
			got = err.Error()
		}
		if (got == "") != (want == "") || !strings.Contains(got, want) || strings.Contains(got, "s3cret") {
			t.Errorf("%q: the error is %q, want %q and no value", text, got, want)
		}
		if err := CheckUnitVariables(path, isSetting, environ[1:]); err != nil {
			t.Errorf("%q, outside a unit: %v", text, err)
		}
	}

	testenv.Must(t, CheckUnitVariables(filepath.Join(t.TempDir(), "missing.env"), isSetting, environ))
}
