package tlsconfig

import (
	"crypto/ecdsa"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd/certs"
	"github.com/coordd/coordd/e2e/testenv"
)

func TestFirstExpiryOfNeededCAs(t *testing.T) {
	now := time.Now().UTC().Truncate(time.Second)
	sign := func(name string, days int, key *ecdsa.PrivateKey, issuer *tls.Certificate) tls.Certificate {
		pair, err := certs.Sign(&x509.Certificate{
			Subject: pkix.Name{CommonName: name}, NotAfter: now.AddDate(0, 0, days), IsCA: true, BasicConstraintsValid: true,
		}, key, issuer)
		testenv.Must(t, err)
		return pair
	}
	write := func(file string, all ...tls.Certificate) {
		var text []byte
		for _, cert := range all {
			text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert.Leaf.Raw})...)
		}
		testenv.Must(t, os.WriteFile(file, text, 0o600))
	}
	lasting := sign("lasting", 100, nil, nil)
	ending := sign("ending", 1, nil, nil)
	ended := sign("ended", -1, nil, nil)
	renewed := sign("ending", 50, ending.PrivateKey.(*ecdsa.PrivateKey), nil)
	intermediate := sign("intermediate", 2, nil, &lasting)
	type list = []tls.Certificate
	for name, c := range map[string]struct {
		issuer         tls.Certificate
		chain, trusted list
		days           int
	}{
		"the own CA":             {ending, nil, list{ending}, 1},
		"a CA of others":         {lasting, nil, list{lasting, ending}, 1},
		"a renewed CA":           {ending, nil, list{ending, renewed}, 50},
		"an intermediate":        {intermediate, list{intermediate}, list{lasting}, 2},
		"a leftover in a bundle": {lasting, nil, list{ended, lasting}, 100},
		"the own CA has ended":   {ended, nil, list{ended, lasting}, -1},
		"the only CA has ended":  {lasting, nil, list{ended}, -1},
	} {
		dir := t.TempDir()
		files := Config{CertFile: filepath.Join(dir, "cert"), KeyFile: filepath.Join(dir, "key"), TrustedCAFile: filepath.Join(dir, "ca")}
		own := sign("own", 300, nil, &c.issuer)
		testenv.Must(t, certs.WritePair(files.CertFile, files.KeyFile, own))
		write(files.CertFile, append(list{own}, c.chain...)...)
		write(files.TrustedCAFile, c.trusted...)
		source, err := Open(files, Options{Logger: slog.New(slog.DiscardHandler)})
		testenv.Must(t, err)
		if got := source.CANotAfter(now); !got.Equal(now.AddDate(0, 0, c.days)) {
			t.Errorf("%s: the CA expires at %v, want in %d days", name, got, c.days)
		}
	}
}
