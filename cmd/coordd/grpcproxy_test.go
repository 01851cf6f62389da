package main

import (
	"context"
	"io"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd/coorddtest"
	"github.com/coordd/coordd/e2e/testenv"
)

// TestProxyAcceptsEtcdsFlags checks that every flag of 'etcd grpc-proxy start' exists.
func TestProxyAcceptsEtcdsFlags(t *testing.T) {
	help, err := exec.Command(testenv.NeedBuilt(t, testenv.Etcd), "grpc-proxy", "start", "--help").CombinedOutput()
	if err != nil {
		t.Fatal(err)
	}
	start, _, err := newCommand(io.Discard).Find([]string{"grpc-proxy", "start"})
	if err != nil {
		t.Fatal(err)
	}
	start.InitDefaultHelpFlag()
	flags := regexp.MustCompile(`(?m)^\s+(?:-h, )?--([a-z0-9-]+)`).FindAllStringSubmatch(string(help), -1)
	if len(flags) < 40 {
		t.Errorf("etcd's help shows only %d flags", len(flags))
	}
	for _, flag := range flags {
		if start.Flags().Lookup(flag[1]) == nil {
			t.Errorf("grpc-proxy start does not know etcd's flag --%s", flag[1])
		}
	}
}

func TestProxyRefusesWrongSettings(t *testing.T) {
	url := coorddtest.Start(t)
	member, nobody := strings.TrimPrefix(url, "http://"), freeAddress(t)
	for args, want := range map[string]string{
		"--experimental-leasing-prefix x":                    "would miss writes",
		"--resolver-prefix x":                                "name all proxies",
		"--endpoints " + nobody:                              "no member answers at " + nobody + ": dial tcp " + nobody + ": connect: connection refused",
		"--endpoints https://" + member:                      "write http://",
		"--cacert nothing.pem":                               "--cacert: open nothing.pem",
		"--cert nothing.pem":                                 "give both --cert and --key",
		"--auto-tls --self-signed-cert-validity 0":           "--self-signed-cert-validity",
		"--advertise-client-url :1":                          "--advertise-client-url http://:1",
		"--listen-addr somewhere":                            "--listen-addr",
		"--listen-addr " + member:                            "address already in use",
		"--max-send-bytes -1":                                "--max-send-bytes",
		"--trusted-ca-file ca.pem":                           "--trusted-ca-file also requires --cert-file",
		"--cert-file nothing.pem --key-file nothing-key.pem": "--cert-file: ",
	} {
		t.Run(args, func(t *testing.T) {
			t.Parallel()
			timeout := time.Second // the proxy looks for members until then, and finds the cause afterwards
			if !strings.Contains(args, "--endpoints") {
				timeout = time.Minute
				args += " --endpoints " + member
			}
			if !strings.Contains(args, "--listen-addr") {
				args += " --listen-addr 127.0.0.1:0"
			}
			cmd := newCommand(io.Discard)
			cmd.SetOut(io.Discard)
			cmd.SetArgs(append([]string{"grpc-proxy", "start", "--data-dir", t.TempDir()}, strings.Fields(args)...))
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			if err := cmd.ExecuteContext(ctx); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("error %v, want one with %q", err, want)
			}
		})
	}
}
