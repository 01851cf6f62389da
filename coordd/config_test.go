package coordd

import (
	"errors"
	"strings"
	"testing"
	"time"
)

func TestValidate(t *testing.T) {
	pair := TLS{CertFile: "c", KeyFile: "k"}
	for name, c := range map[string]struct {
		edit func(*Config)
		want string // in the error; empty: none
	}{
		"https without a certificate":            {func(c *Config) { c.ListenClientURLs = []string{"https://127.0.0.1:1"} }, "--cert-file"},
		"unixs without a certificate":            {func(c *Config) { c.ListenClientURLs = []string{"unixs:///s"} }, "--cert-file"},
		"metrics without a certificate":          {func(c *Config) { c.ListenMetricsURLs = []string{"https://127.0.0.1:1"} }, "--cert-file"},
		"peers without a certificate":            {func(c *Config) { c.ListenPeerURLs = []string{"https://127.0.0.1:1"} }, "--peer-cert-file"},
		"https with a certificate":               {func(c *Config) { c.ListenClientURLs, c.ClientTLS = []string{"https://127.0.0.1:1"}, pair }, ""},
		"https with auto-tls":                    {func(c *Config) { c.ListenClientURLs, c.ClientTLS.Auto = []string{"https://127.0.0.1:1"}, true }, ""},
		"a certificate without key":              {func(c *Config) { c.ClientTLS.CertFile = "c" }, "--key-file"},
		"a client key alone":                     {func(c *Config) { c.PeerTLS.ClientKeyFile = "k" }, "--peer-client-cert-file"},
		"client-cert-auth alone":                 {func(c *Config) { c.ClientTLS.ClientCertAuth = true }, "--client-cert-auth"},
		"auto-tls with client-cert-auth":         {func(c *Config) { c.PeerTLS.Auto, c.PeerTLS.ClientCertAuth = true, true }, "--peer-auto-tls"},
		"names without client-cert-auth":         {func(c *Config) { c.ClientTLS = pair; c.ClientTLS.AllowedHostname = []string{"x"} }, "--trusted-ca-file"},
		"client-cert-auth without a CA":          {func(c *Config) { c.ClientTLS = pair; c.ClientTLS.ClientCertAuth = true }, "--client-cert-auth needs --trusted-ca-file"},
		"the same for peers":                     {func(c *Config) { c.PeerTLS = pair; c.PeerTLS.ClientCertAuth = true }, "--peer-client-cert-auth needs --peer-trusted-ca-file"},
		"client-cert-auth without a certificate": {func(c *Config) { c.ClientTLS = TLS{ClientCertAuth: true, TrustedCAFile: "ca"} }, "needs --cert-file"},

		"two kinds of names": {func(c *Config) {
			c.PeerTLS = pair
			c.PeerTLS.ClientCertAuth, c.PeerTLS.AllowedCN, c.PeerTLS.AllowedHostname = true, []string{"x"}, []string{"x"}
		}, "--peer-cert-allowed-cn"},
		"an unknown version":             {func(c *Config) { c.TLSMinVersion = "TLS1.1" }, "--tls-min-version"},
		"minimum version above maximum":  {func(c *Config) { c.TLSMinVersion, c.TLSMaxVersion = "TLS1.3", "TLS1.2" }, "--tls-max-version"},
		"an unknown cipher suite":        {func(c *Config) { c.CipherSuites = []string{"ROT13"} }, "ROT13"},
		"cipher suites for TLS1.3":       {func(c *Config) { c.TLSMinVersion, c.CipherSuites = "TLS1.3", []string{"TLS_AES_128_GCM_SHA256"} }, "--cipher-suites"},
		"certificates valid for 0 years": {func(c *Config) { c.ClientTLS.Auto, c.SelfSignedCertValidity = true, 0 }, "--self-signed-cert-validity"},
		"a host name to listen on":       {func(c *Config) { c.ListenMetricsURLs = []string{"http://example.com:1"} }, "--listen-metrics-urls"},
		"a negative keepalive":           {func(c *Config) { c.GRPCKeepAliveTimeout = -1 }, "--grpc-keepalive-timeout"},
		"an unknown kind of metrics":     {func(c *Config) { c.Metrics = "all" }, "--metrics"},
		"an advertised socket":           {func(c *Config) { c.AdvertiseClientURLs = []string{"unix:///s"} }, ""},
		"a URL without a host":           {func(c *Config) { c.AdvertiseClientURLs = []string{"http://:1"} }, "--advertise-client-urls"},
		"wildcard addresses":             {func(c *Config) { c.ListenClientURLs = []string{"http://:1", "http://[::]:2", "http://0.0.0.0:3"} }, ""},

		"an unknown state":              {func(c *Config) { c.InitialClusterState = "old" }, "--initial-cluster-state"},
		"a vote by a list, without one": {func(c *Config) { c.VoteOnlyIfListed = true }, "--vote-only-if-listed"},
		"no learners":                   {func(c *Config) { c.MaxLearners = 0 }, "--max-learners"},
		"compaction by revision":        {func(c *Config) { c.AutoCompactionMode, c.AutoCompactionRetention = "revision", "1000" }, ""},
		"a retention in words":          {func(c *Config) { c.AutoCompactionRetention = "soon" }, "--auto-compaction-retention"},
		"an unknown compaction":         {func(c *Config) { c.AutoCompactionMode = "hourly" }, "--auto-compaction-mode"},
		"empty batches":                 {func(c *Config) { c.CompactionBatchLimit = 0 }, "--compaction-batch-limit"},
		"a negative time of checks":     {func(c *Config) { c.CorruptCheckTime = -time.Second }, "--corrupt-check-time is -1s"},
		"the same for compactions":      {func(c *Config) { c.CompactHashCheckTime = -time.Second }, "--compact-hash-check-time is -1s"},
		"the same for chains":           {func(c *Config) { c.ChainCheckTime = -time.Second }, "--chain-check-time is -1s"},

		"signed tokens":             {func(c *Config) { c.AuthToken = "jwt,sign-method=ES256,priv-key=/keys/es256.pem,ttl=1h" }, ""},
		"signed tokens without key": {func(c *Config) { c.AuthToken = "jwt" }, "--auth-token"},
		"no kind of token":          {func(c *Config) { c.AuthToken = "" }, "--auth-token"},
		"tokens without a lifetime": {func(c *Config) { c.AuthTokenTTL = 0 }, "--auth-token-ttl"},
		"the shortest lifetime":     {func(c *Config) { c.AuthTokenTTL = time.Second }, ""},
		"too cheap a hash":          {func(c *Config) { c.BcryptCost = 3 }, "--bcrypt-cost"},
		"too costly a hash":         {func(c *Config) { c.BcryptCost = 32 }, "--bcrypt-cost"},
		"the costliest hash":        {func(c *Config) { c.BcryptCost = 31 }, ""},
	} {
		cfg := Defaults()
		c.edit(&cfg)
		err := cfg.Validate()
		if c.want == "" && err != nil || c.want != "" && (!errors.Is(err, ErrConfig) || !strings.Contains(err.Error(), c.want)) {
			t.Errorf("%s: %v; want an error with %q", name, err, c.want)
		}
	}
}
