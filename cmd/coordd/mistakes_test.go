package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/coordd/coordd/cmd/internal/variables"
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
		"coordd.env:1: systemd takes the comment for a part of COORDD_NAME":               {files: envFile(`COORDD_NAME="a" # the first`)},
		"COORD_JOIN is not a setting, and the nearest one is COORDD_JOIN:":                {files: envFile("COORD_JOIN=a,b,c")},
		"CORDD_JOIN is not a setting, and the nearest one is COORDD_JOIN:":                {files: envFile("CORDD_JOIN=a,b,c")},
		"ETCD_JION is not a setting, and the nearest one is ETCD_JOIN:":                   {files: envFile("ETCD_JION=a,b,c")},
		"ETCD_DATADIR is not a setting, and the nearest one is ETCD_DATA_DIR:":            {files: envFile("ETCD_DATADIR=old")},
		"coordd.service.env is not read: move its settings to coordd.env":                 {files: map[string]string{"coordd.service.env": "COORDD_JOIN=a"}},

		"in the environment, COORDD_JION is not a setting, and the nearest one is COORDD_JOIN:": {environ: "COORDD_JION=a,b,c"},
		"in the environment, coordd_join is not a setting, and the nearest one is COORDD_JOIN:": {environ: "coordd_join=a,b,c"},
		"in the environment, ETCD_INTIAL_CLUSTR is not a setting":                               {environ: "ETCD_INTIAL_CLUSTR=a"},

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
		"a # that is no comment":    {files: envFile("COORDD_NAME=a#1\nCOORDD_ZONE='a #1'\nOWN=a # b"), environ: "COORDD_NAME=a#1"},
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

func TestTypoInTheFileIsReportedOnce(t *testing.T) {
	enterEmptyMachine(t)
	_, err := start{environ: "COORDD_JION=a", files: envFile("COORDD_JION=a")}.run(t)
	if got := strings.Count(fmt.Sprint(err), "COORDD_JION"); got != 1 {
		t.Errorf("the error names the variable %d times: %v", got, err)
	}
}

func TestVariablesOfOthersAreNoMistakes(t *testing.T) {
	settings := memberVariables(newCommand(io.Discard).Flags())
	for owner, names := range map[string]string{
		"images and scripts": `COORDD_VERSION COORDD_IMAGE COORDD_TAG COORDD_HOME COORDD_HOST COORDD_OPTS ETCD_VER ETCD_VERSION ETCD_IMAGE
			ETCD_IMAGE_TAG ETCD_BIN ETCD_CONF ETCD_CERT ETCD_CERTS ETCD_LOGS ETCD_MODE ETCD_NODE ETCD_NODES ETCD_ROLE ETCD_PORTS ETCD_SSL_DIR
			ETCD_LOG_DIR ETCD_UNSUPPORTED_ARCH ETCD_ENDPOINTS ETCD_CA_CERT_FILE ETCDCTL_API ETCDCTL_CERT_FILE NAME ZONE HOSTNAME PATH`,
		"Compose": "ETCD1_NAME ETCD_NAME_2 COORDD_1_NAME ETCD_IP",
		"Kubernetes": `COORDD_PORT COORDD_SERVICE_HOST COORDD_SERVICE_PORT COORDD_SERVICE_PORT_CLIENT COORDD_PEER_PORT COORDD_PEER_PORT_2380_TCP
			COORDD_CLIENT_PORT COORDD_METRICS_PORT COORDD_PORT_2379_TCP_ADDR ETCD_PORT ETL_LOG_LEVEL EC2_NAME CICD_NAME ETCD_SERVICE_HOST ETCD_HEADLESS_PORT`,
		"Bitnami": `ALLOW_NONE_AUTHENTICATION ETCD_ROOT_PASSWORD ETCD_CONF_FILE ETCD_CONF_DIR ETCD_BASE_DIR ETCD_BIN_DIR ETCD_TMP_DIR
			ETCD_VOLUME_DIR ETCD_ON_K8S ETCD_CLUSTER_DOMAIN ETCD_START_FROM_SNAPSHOT ETCD_DISASTER_RECOVERY ETCD_INIT_SNAPSHOT_FILENAME
			ETCD_SNAPSHOTS_DIR ETCD_DAEMON_USER ETCD_NEW_MEMBERS_ENV_FILE ETCD_DISABLE_PRESTOP MY_POD_NAME MY_STS_NAME`,
		"our programs": "COORDD_CREDENTIALS COORDD_LOCK COORDD_SLOT COORDD_TOKEN COORDD_DUE COORDCTL_KEY COORDD_data-dir ETCD_LOG_OUTPUT",
	} {
		if err := variables.CheckEnvironment(strings.Fields(names), settings); err != nil {
			t.Errorf("%s: %v", owner, err)
		}
	}
}

func TestUnreadClusterStopsAMemberThatWouldFoundAStore(t *testing.T) {
	for _, c := range [][2]string{
		{"coordd.yaml", "name: a\ninitial-cluster: a=http://s3cret:2380"},
		{"coordd.yaml", "join:\n  - s3cret"},
		{"coordd.yaml", "join:\r\n- s3cret"},
		{"coordd.json", `{"Join": ["s3cret"]}`},
		{"coordd.conf", "  join = s3cret"},
		{"coordd.env.txt", "\ufeffCOORDD_JOIN=s3cret"},
		{"etcd", "# a\nexport ETCD_INITIAL_CLUSTER='a=http://s3cret:2380'"},
		{"coordd.env", "JOIN=s3cret"},
		{"coordd.env", "--join=s3cret"},
		{"coordd.env", `OPTS="--join s3cret"`},
	} {
		t.Run(c[0], func(t *testing.T) {
			enterEmptyMachine(t)
			_, err := start{files: map[string]string{c[0]: c[1]}}.run(t)
			wantError(t, err, c[0]+" sets join or initial-cluster without effect")
			if strings.Contains(fmt.Sprint(err), "s3cret") {
				t.Errorf("the error has the value: %v", err)
			}
		})
	}

	unread := map[string]string{"old.yaml": "join: a"}
	t.Run("with data", func(t *testing.T) {
		enterEmptyMachine(t)
		for _, s := range []start{{}, {files: unread}} {
			_, err := s.run(t)
			testenv.Must(t, err)
		}
	})
	t.Run("with a cluster", func(t *testing.T) {
		enterEmptyMachine(t)
		_, err := start{flags: "--name=a --initial-cluster=a=" + os.Getenv("COORDD_LISTEN_PEER_URLS"), files: unread}.run(t)
		testenv.Must(t, err)
	})
}

func TestOtherLinesAreNoClusterSettings(t *testing.T) {
	texts := []string{
		"# join: a\n  ; JOIN=a\nname: a # join: b\n#COORDD_JOIN=a", "initial-cluster:\n\n# a\nname: a", "ETCD_INITIAL_CLUSTER=\"\"\nA=b",
		"initial-cluster-state: new\nETCD_INITIAL_CLUSTER_TOKEN=a", "password = x-join=a\nrejoin=a",
	}
	for _, shipped := range []string{"coordd.env", "backup.env"} {
		text, err := os.ReadFile("../../deploy/systemd/" + shipped)
		testenv.Must(t, err)
		texts = append(texts, string(text))
	}

	for _, text := range texts {
		if found := clusterSetting.FindString(text); found != "" {
			t.Errorf("%q counts as a setting", found)
		}
	}
}
