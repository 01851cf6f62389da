package main

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/coordd/coordd/e2e/testenv"
)

// TestDefaultsOfEtcd checks that coordd accepts every flag of etcd 3.0 to 3.7 with its default and with nothing, on the
// command line, in the environment and in a file.
func TestDefaultsOfEtcd(t *testing.T) {
	testenv.Long(t)
	defaults, err := os.ReadFile("testdata/etcd-defaults.txt")
	if err != nil {
		t.Fatal(err)
	}
	for setting := range strings.Lines(string(defaults)) {
		setting = strings.TrimSpace(setting)
		name, value, _ := strings.Cut(setting, "=")
		variable := "ETCD_" + strings.ToUpper(strings.ReplaceAll(name, "-", "_"))
		if cfg, err := parse(t, nil, "--"+setting); err != nil || cfg.Validate() != nil {
			t.Errorf("--%s: %v, %v", setting, err, cfg.Validate())
		}
		if _, err := parse(t, []string{variable + "=" + value}); err != nil {
			t.Errorf("%s=%s: %v", variable, value, err)
		}
		for _, written := range []string{fmt.Sprintf("%q", value), "", "null", "~", `""`, "[]"} {
			if cfg, err := configure(t, name+": "+written, nil); err != nil || cfg.Validate() != nil {
				t.Errorf("%s: %s: %v, %v", name, written, err, cfg.Validate())
			}
		}
		if strings.HasSuffix(name, "-urls") { // without URLs, a member is not reachable
			continue
		}
		if cfg, err := parse(t, nil, "--"+name+"="); err != nil || cfg.Validate() != nil {
			t.Errorf("--%s=: %v, %v", name, err, cfg.Validate())
		}
	}
}

func TestSettingsThatAskForNothing(t *testing.T) {
	for _, file := range []string{
		"proxy: off", "proxy: no", "debug: off", "debug: No", "debug: 'n'", "debug: 0", "unsafe-no-fsync: 0", "unsafe-no-fsync: FALSE",
		"enable-grpc-gateway: yes", "enable-grpc-gateway: 'on'", "discovery: false", "log-package-levels: {}", "discovery-endpoints: ['']",
		"pre-vote: 'yes'", "force-new-cluster: 'off'", "bcrypt-cost: 0", "compaction-batch-limit: 0", "auth-token-ttl: 0",
		"experimental-snapshot-catch-up-entries: 5000", "log-output: default\nlog-outputs: [stderr]",
		"client-transport-security:", "peer-transport-security: {}", "socket-options: ~",
		"client-transport-security:\n  ca-file:\n  client-cert-auth: false",
		"peer-transport-security:\n  ca-file: ''\n  peer-client-cert-auth: false",
		"discovery-config:\n  token: ''\n  client:\n    endpoints: []\n    dial-timeout: 2000000000\n    secure: {cert: ''}\n    auth:\n      username: ''",
	} {
		if cfg, err := configure(t, file, nil); err != nil || cfg.Validate() != nil {
			t.Errorf("the file %q: %v, %v", file, err, cfg.Validate())
		}
	}
	for _, arg := range []string{"--debug=false", "--debug=0", "--proxy=off", "--unsafe-no-fsync=no", "--log-output=default", "--ca-file="} {
		if _, err := parse(t, []string{"ETCD_" + strings.ToUpper(strings.ReplaceAll(arg[2:], "-", "_"))}, arg); err != nil {
			t.Errorf("%s: %v", arg, err)
		}
	}
}

// TestEmptyValuesWithAMeaning checks that the command line can empty lists, and the token that member IDs depend on.
func TestEmptyValuesWithAMeaning(t *testing.T) {
	cfg, err := parse(t, nil, "--cors=", "--host-whitelist=", "--initial-cluster-token=", "--metrics=", "--pre-vote=")
	if err != nil || len(cfg.CORS) != 0 || len(cfg.HostWhitelist) != 0 || cfg.InitialClusterToken != "" {
		t.Errorf("cors %q, host-whitelist %q, token %q, %v; want all empty", cfg.CORS, cfg.HostWhitelist, cfg.InitialClusterToken, err)
	}
	if cfg.Metrics != "basic" || !cfg.PreVote {
		t.Errorf("metrics %q, pre-vote %t; want the defaults", cfg.Metrics, cfg.PreVote)
	}
}

// TestUnservedSettingsNameARemedy checks the text for settings that ask for what coordd does not do.
func TestUnservedSettingsNameARemedy(t *testing.T) {
	for file, want := range map[string]string{
		"debug: yes":                                     "debug: not supported: use log-level",
		"log-package-levels: etcdserver=DEBUG":           "log-package-levels: not supported: all packages have one level; use log-level",
		"proxy: on":                                      "proxy: not supported: run 'coordd grpc-proxy start'",
		"proxy: readonly":                                "proxy: not supported: run 'coordd grpc-proxy start'",
		"unsafe-no-fsync: 1":                             "unsafe-no-fsync: not supported: coordd acknowledges a write only when it is on the disk; remove this setting",
		"enable-grpc-gateway: no":                        "enable-grpc-gateway: not supported: the gateway is always on; remove this setting",
		"experimental-enable-v2v3: /v2":                  "experimental-enable-v2v3: not supported",
		"client-transport-security: {ca-file: ca.pem}":   "client-transport-security.ca-file: not supported: use trusted-ca-file",
		"peer-transport-security: {ca-file: ca.pem}":     "peer-transport-security.ca-file: not supported: use peer-trusted-ca-file",
		"discovery-config: {client: {endpoints: [a:1]}}": "discovery-config.client.endpoints: not supported: name the members with --initial-cluster",
	} {
		if _, err := configure(t, file, nil); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("the file %q: error %v, want %q", file, err, want)
		}
	}
}
