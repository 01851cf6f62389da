package main

import (
	"path/filepath"
	"slices"

	"github.com/spf13/pflag"

	"github.com/coordd/coordd/coordd"
)

// protections returns the flags that would protect this member if they had a value. It leaves out those of features that
// are off, because generated files list all settings. The secret has a stricter rule: see noteEmptySecret.
func (cfg *settings) protections() []string {
	ofClients := certificateFlags(&cfg.ClientTLS, "", "client-crl-file", "client-cert-allowed-hostname")
	ofPeers := certificateFlags(&cfg.PeerTLS, "peer-", "peer-crl-file", "peer-cert-allowed-hostname", "peer-cert-allowed-cn")
	names := slices.Concat(ofClients, ofPeers)
	if len(names) > 0 || cfg.SecretFile != "" {
		names = append(names, "tls-min-version", "cipher-suites")
	}
	if cfg.FleetLock.Enabled {
		names = append(names, "fleet-lock-token-file")
	}
	return append(names, "host-whitelist", "config-file")
}

// certificateFlags returns the protections of a port, if it has a certificate.
func certificateFlags(t *coordd.TLS, prefix string, more ...string) []string {
	if t.CertFile == "" && !t.Auto {
		return nil
	}
	return append([]string{prefix + "cert-file", prefix + "trusted-ca-file", prefix + "client-cert-auth"}, more...)
}

// allowOpenAsEtcd lets a program that was started under the name etcd begin an open cluster, as etcd does. So the image can replace
// etcd's without new settings. No settings of etcd have --join, so that keeps its guard.
func (cfg *settings) allowOpenAsEtcd(program string, flags *pflag.FlagSet) {
	if len(cfg.Join) == 0 && isOpenByName(program, flags) {
		cfg.AllowOpen = true
	}
}

// isOpenByName reports whether the program's name stands in for --allow-open. A value that is given for that flag wins.
func isOpenByName(program string, flags *pflag.FlagSet) bool {
	return filepath.Base(program) == "etcd" && !flags.Changed("allow-open")
}
