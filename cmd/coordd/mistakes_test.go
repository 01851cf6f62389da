package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/coordd/coordd/coordd/local"
	"github.com/coordd/coordd/e2e/testenv"
)

// start is how a member is started. Unless a test says otherwise, it has COORDD_DATA_DIR=data, as from its unit.
type start struct {
	environ, flags string
	files          map[string]string
}

// run does what coordd.service does, and stops the member as soon as it has started.
func (s start) run(t *testing.T) (log string, err error) {
	t.Setenv("RUNTIME_DIRECTORY", t.TempDir())
	t.Setenv("COORDD_DATA_DIR", "data")
	for variable := range strings.FieldsSeq(s.environ) {
		name, value, _ := strings.Cut(variable, "=")
		t.Setenv(name, value)
	}
	for name, text := range s.files {
		testenv.Must(t, os.MkdirAll(filepath.Dir(name), 0o700))
		testenv.Must(t, os.WriteFile(name, []byte(text), 0o600))
	}

	before := newCommand(io.Discard)
	before.SetArgs([]string{"__note-mistakes", "coordd.env"})
	testenv.Must(t, before.Execute())

	stopped, stop := context.WithCancel(t.Context())
	stop()
	member := newCommand(io.Discard)
	member.SetArgs(strings.Fields("--log-outputs=log --log-level=warn " + s.flags))
	err = member.ExecuteContext(stopped)
	written, _ := os.ReadFile("log") // a member that fails early has none
	return string(written), err
}

// enterEmptyMachine changes to an empty directory, and gives members free ports.
func enterEmptyMachine(t *testing.T) {
	t.Chdir(t.TempDir())
	ports, err := local.TakePorts(2)
	testenv.Must(t, err)
	for name, port := range map[string]int{"LISTEN_CLIENT": 0, "ADVERTISE_CLIENT": 0, "LISTEN_PEER": 1, "INITIAL_ADVERTISE_PEER": 1} {
		t.Setenv("COORDD_"+name+"_URLS", fmt.Sprintf("http://127.0.0.1:%d", ports[port]))
	}
}

func envFile(text string) map[string]string  { return map[string]string{"coordd.env": text} }
func yamlFile(text string) map[string]string { return map[string]string{"c.yaml": text} }
func dataIn(dir string) map[string]string    { return map[string]string{dir + "/member/snap/db": ""} }

func TestMistakesStopOnlyAMemberWithoutData(t *testing.T) {
	for want, s := range map[string]start{
		"coordd.env:2: COORDD_JION is not a setting, and the nearest one is COORDD_JOIN:": {files: envFile("# all\nCOORDD_JION=a,b,c")},
		"COORD_JOIN is not a setting, and the nearest one is COORDD_JOIN:":                {files: envFile("COORD_JOIN=a,b,c")},
		"CORDD_JOIN is not a setting, and the nearest one is COORDD_JOIN:":                {files: envFile("CORDD_JOIN=a,b,c")},
		"ETCD_JION is not a setting, and the nearest one is ETCD_JOIN:":                   {files: envFile("ETCD_JION=a,b,c")},
		"ETCD_DATADIR is not a setting, and the nearest one is ETCD_DATA_DIR:":            {files: envFile("ETCD_DATADIR=old")},
		"coordd.service.env is not read: move its settings to coordd.env":                 {files: map[string]string{"coordd.service.env": "COORDD_JOIN=a"}},

		"ETCD_DATA_DIR names the data directory old, but COORDD_DATA_DIR overrides it with data. If etcd wrote": {environ: "ETCD_DATA_DIR=old"},
		"c.yaml names the data directory old, but COORDD_DATA_DIR overrides it with data": {
			environ: "ETCD_CONFIG_FILE=c.yaml", files: yamlFile("data-dir: old"),
		},
		"c.yaml names the data directory old, but ETCD_DATA_DIR overrides it with data": { // etcd would take that of the file
			environ: "COORDD_DATA_DIR= ETCD_DATA_DIR=data", flags: "--config-file=c.yaml", files: yamlFile("data-dir: old"),
		},
	} {
		t.Run("without data", func(t *testing.T) {
			enterEmptyMachine(t)
			_, err := s.run(t)
			wantError(t, err, want)
			if _, err := os.Stat("data"); err == nil {
				t.Errorf("%s: the member has created its data directory", want)
			}
		})

		t.Run("with data", func(t *testing.T) {
			enterEmptyMachine(t)
			_, err := start{}.run(t)
			testenv.Must(t, err)

			if log, err := s.run(t); err != nil || !strings.Contains(log, want) {
				t.Errorf("the start ends with %v and logs %s, want only the warning %q", err, log, want)
			}
		})
	}
}

func TestEmptyJoinStopsAMemberWithoutData(t *testing.T) {
	for _, s := range []start{{environ: "COORDD_JOIN="}, {flags: "--join="}} {
		t.Run(s.environ+s.flags, func(t *testing.T) {
			enterEmptyMachine(t)
			_, err := s.run(t)
			wantError(t, err, "--join is empty in")
		})
	}

	enterEmptyMachine(t)
	for _, s := range []start{{}, {environ: "COORDD_JOIN="}} {
		_, err := s.run(t)
		testenv.Must(t, err)
	}
}

func TestOverlookedDataStopsAMemberWithoutData(t *testing.T) {
	for want, s := range map[string]start{
		"data in data/a, which is one level too deep": {files: dataIn("data/a")},
		"data in default.coordd/a, which":             {environ: "COORDD_DATA_DIR=", files: dataIn("default.coordd/a")},
		"etcd's default, default.etcd. If etcd wrote": {environ: "COORDD_DATA_DIR=", files: dataIn("default.etcd")},
		"etcd's default, a.etcd":                      {environ: "COORDD_DATA_DIR= ETCD_NAME=a", files: dataIn("a.etcd")},
		"etcd's default, default.etcd":                {environ: "COORDD_DATA_DIR= COORDD_JOIN=127.0.0.1", files: dataIn("default.etcd")},
	} {
		t.Run("without data", func(t *testing.T) {
			enterEmptyMachine(t)
			for range 2 { // the first attempt must leave no data that lets the second one pass
				_, err := s.run(t)
				wantError(t, err, want)
			}
		})
	}

	t.Run("with data", func(t *testing.T) {
		enterEmptyMachine(t)
		for _, files := range []map[string]string{nil, dataIn("default.etcd"), dataIn("default.coordd/a")} {
			if log, err := (start{environ: "COORDD_DATA_DIR=", files: files}).run(t); err != nil || strings.Contains(log, "mistake") {
				t.Errorf("with %v, the start ends with %v and logs %s", files, err, log)
			}
		}
	})
}

func TestHealthySettingsAreNoMistakes(t *testing.T) {
	for name, s := range map[string]start{
		"the defaults":              {},
		"other programs' variables": {files: envFile("COORDCTL_ENDPOINTS=a\nCOORDD_CREDENTIALS=c\nLOCKSMITHD_GROUP=g\nBACKUP_KEEP=1d\nGOGC=50")},
		"etcd's flags":              {files: envFile("COORDD_EXPERIMENTAL_CORRUPT_CHECK_TIME=1m\nCOORDD_SNAPSHOT_COUNT=1\nETCD_UNSUPPORTED_ARCH=arm")},
		"etcd's variables":          {files: envFile("ETCD_NAME=a\nETCD_LOG_OUTPUT=stderr\nETCD_CA_FILE=\nETCD_EXPERIMENTAL_CORRUPT_CHECK_TIME=1m\nETCDCTL_API=3")},
		"those of etcd's wrappers":  {files: envFile("DAEMON_ARGS=\nETCD_OPTS=\nETCD_USER=etcd\nETCD_HOME=/a\nETCD_SSL_DIR=/a\nETCD_PORT=1")},
		"a Service of Kubernetes":   {environ: "COORDD_SERVICE_HOST=10.0.0.1 COORDD_PORT=tcp://10.0.0.1:2379 COORDD_PORT_2379_TCP_PROTO=tcp"},
		"a child of coordctl run":   {environ: "COORDD_TOKEN=1.2 COORDD_LOCK=a LOCKSMITH_HOOK=after"},
		"a drop-in's variables":     {environ: "BACKUP_DIR=/srv COORDD_OPTS=--zone=a"},
		"a drop-in's file":          {environ: "COORDD_ZONE=a", files: map[string]string{"coordd.service.env": "COORDD_ZONE=a"}},

		"the flag":            {environ: "ETCD_DATA_DIR=old", flags: "--data-dir=new --config-file=c.yaml", files: yamlFile("data-dir: older")},
		"the same directory":  {environ: "ETCD_DATA_DIR=./data/", flags: "--config-file=c.yaml", files: yamlFile("data-dir: data")},
		"an empty directory":  {environ: "ETCD_DATA_DIR=", flags: "--config-file=c.yaml", files: yamlFile("data-dir:")},
		"only etcd's setting": {environ: "COORDD_DATA_DIR= ETCD_DATA_DIR=old"},

		"the flag above other data": {flags: "--data-dir=data", files: dataIn("data/a")},
		"a directory beside etcd's": {files: dataIn("default.etcd")},
		"etcd with another name":    {environ: "COORDD_DATA_DIR=", files: dataIn("a.etcd")},
		"data that was moved aside": {files: map[string]string{"data/aside-1/snap/db": ""}},
	} {
		t.Run(name, func(t *testing.T) {
			enterEmptyMachine(t)
			if log, err := s.run(t); err != nil || strings.Contains(log, "mistake") {
				t.Errorf("the start ends with %v and logs %s", err, log)
			}
		})
	}
}

func TestLinkToTheDataDirectoryIsNoMistake(t *testing.T) {
	enterEmptyMachine(t)
	testenv.Must(t, os.Mkdir("data", 0o700))
	testenv.Must(t, os.Symlink("data", "link"))
	_, err := start{environ: "ETCD_DATA_DIR=link"}.run(t)
	testenv.Must(t, err)
}

// TestNoteIsReplaced checks that a corrected file counts, also if the unit's directory outlasts a restart.
func TestNoteIsReplaced(t *testing.T) {
	enterEmptyMachine(t)
	environ := "RUNTIME_DIRECTORY=" + t.TempDir()
	_, err := start{environ: environ, files: envFile("COORDD_ZOEN=a")}.run(t)
	wantError(t, err, "COORDD_ZONE")
	_, err = start{environ: environ, files: envFile("COORDD_ZONE=a")}.run(t)
	testenv.Must(t, err)
}
