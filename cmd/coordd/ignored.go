package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/pflag"
)

// ignoredFlags describes etcd flags that have no effect in coordd. coordd accepts them, so that etcd's command lines work, but
// refuses values that request an unsupported function. FLAGS.md says why the other flags have no effect.
type ignoredFlags struct {
	names    string // separated by spaces
	isBool   bool
	harmless []string // accepted values beside those that ask for nothing; empty: all
	why      string   // why other values are refused
}

// ignoredMemberFlags returns all etcd flags without effect.
func ignoredMemberFlags() []ignoredFlags {
	off := []string{"false"}
	return []ignoredFlags{
		{names: "snapshot-count max-snapshots max-wals backend-bbolt-freelist-type backend-batch-interval backend-batch-limit " +
			"bootstrap-defrag-threshold-megabytes compaction-sleep-interval downgrade-check-time raft-read-timeout raft-write-timeout " +
			"warning-apply-duration v2-deprecation logger log-rotation-config-json client-cert-file client-key-file feature-gates " +
			"discovery-fallback discovery-dial-timeout discovery-request-timeout discovery-keepalive-time discovery-keepalive-timeout " +
			"distributed-tracing-address distributed-tracing-service-name distributed-tracing-instance-id distributed-tracing-sampling-rate " +
			"proxy-failure-wait proxy-refresh-interval proxy-dial-timeout proxy-write-timeout proxy-read-timeout"},
		{names: "initial-election-tick-advance socket-reuse-address discovery-insecure-transport discovery-insecure-skip-tls-verify " +
			"cluster-active-size cluster-remove-delay cluster-sync-interval config force max-result-buffer " +
			"max-retry-attempts peer-heartbeat-interval peer-election-timeout retry-interval snapshot v vv test.coverprofile test.outputdir " +
			"initial-corrupt-check compact-hash-check-enabled stop-grpc-service-on-defrag txn-mode-write-with-shared-buffer " +
			"enable-lease-checkpoint enable-lease-checkpoint-persist", isBool: true},

		{names: "unsafe-no-fsync", isBool: true, harmless: off, why: "coordd acknowledges a write only when it is on the disk; remove this setting"},
		{names: "memory-mlock", isBool: true, harmless: off, why: "the store maps more addresses than there is memory; turn off swap, or set MemorySwapMax=0 for the unit"},
		{names: "socket-reuse-port", isBool: true, harmless: off, why: "two members on one port would take each other's clients; give each its own port"},
		{names: "enable-grpc-gateway", isBool: true, harmless: []string{"true"}, why: "the gateway is always on; remove this setting"},
		{names: "enable-log-rotation", isBool: true, harmless: off, why: "let logrotate rename the file and send SIGHUP, or log to the journal"},
		{names: "enable-distributed-tracing", isBool: true, harmless: off, why: "remove this setting; coordd logs slow requests with the time of each step"},
		{names: "debug", isBool: true, harmless: off, why: "use log-level: debug"},
		{names: "log-package-levels", harmless: []string{""}, why: "all packages have one level; use log-level"},
		{names: "ca-file", harmless: []string{""}, why: "use trusted-ca-file, with client-cert-auth"},
		{names: "peer-ca-file", harmless: []string{""}, why: "use peer-trusted-ca-file, with peer-client-cert-auth"},
		{names: "enable-v2v3", harmless: []string{""}, why: "remove this setting; enable-v2 serves the v2 API"},
		{names: "grpc-additional-server-options", harmless: []string{""}, why: "remove this setting; it is for programs that contain etcd"},
		{names: "proxy", harmless: []string{"off"}, why: "run 'coordd grpc-proxy start'"},
		{names: "discovery discovery-token discovery-endpoints discovery-proxy discovery-srv discovery-srv-name " +
			"discovery-cert discovery-key discovery-cacert discovery-user discovery-password", harmless: []string{""}, why: "name the members with --initial-cluster"},
	}
}

// bindIgnored adds the flags without effect. It makes all flags accept the names of older etcd releases, and [yamlValue]
// values. Call it after the other flags were bound.
func bindIgnored(f *pflag.FlagSet, flags []ignoredFlags) {
	f.VisitAll(func(flag *pflag.Flag) { flag.Value = &yamlValue{flag.Value, flag} })
	f.SetNormalizeFunc(currentName)
	for _, u := range flags {
		for name := range strings.FieldsSeq(u.names) {
			flag := f.VarPF(u, name, "", "")
			flag.Hidden = true
			if u.isBool {
				flag.NoOptDefVal = "true"
			}
		}
	}
}

// currentName maps names of older etcd releases to the current ones: --experimental-corrupt-check-time became
// --corrupt-check-time.
func currentName(_ *pflag.FlagSet, name string) pflag.NormalizedName {
	name = strings.TrimPrefix(name, "experimental-")
	switch name {
	case "log-output":
		name = "log-outputs"
	case "snapshot-catch-up-entries": // only in configuration files
		name = "snapshot-catchup-entries"
	}
	return pflag.NormalizedName(name)
}

func (ignoredFlags) String() string { return "" }
func (ignoredFlags) Type() string   { return "etcd" }
func (v ignoredFlags) Set(s string) error {
	word := yamlWord(s)
	asksForNothing := word == "" || !v.isBool && word == "false"
	if asksForNothing || len(v.harmless) == 0 || slices.Contains(v.harmless, word) {
		return nil
	}
	return fmt.Errorf("not supported: %s", v.why)
}

// warnWithoutEffect names the flags that were set but have no effect.
func warnWithoutEffect(logs *logs, flags *pflag.FlagSet) {
	var names []string
	flags.Visit(func(f *pflag.Flag) {
		if _, ok := f.Value.(ignoredFlags); ok {
			names = append(names, f.Name)
		}
	})
	if len(names) > 0 {
		logs.Warn("these settings have no effect; coordd accepts them for compatibility with etcd", "settings", names)
	}
}
