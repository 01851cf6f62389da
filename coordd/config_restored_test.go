package coordd

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/coordd/coordd/coordd/datatool"
	"github.com/coordd/coordd/coordd/internal/storage/disk"
)

func TestRestoredDataOfAProtectedClusterNeedTLS(t *testing.T) {
	t.Parallel()
	restored := func(from Config, peerURL string) Config {
		cfg := machine(t, "a")
		cfg.ListenClientURLs = []string{"http://192.0.2.1:2379"} // the member never starts
		check(t, datatool.Restore(datatool.RestoreConfig{
			Snapshot: from.layout().Store(), SkipHashCheck: true, DataDir: cfg.DataDir,
			Name: "a", InitialAdvertisePeerURLs: []string{peerURL}, InitialCluster: "a=" + peerURL,
		}))
		return cfg
	}
	open := machine(t, "a")
	_, stop := serveUntilCleanup(t, open)
	stop()
	const defaultURL = "http://127.0.0.1:2380"
	protected := restored(open, "https://192.0.2.1:2380")

	exposed := restored(protected, defaultURL)
	mark := exposed.layout().RestoredFromTLS()
	if err := exposed.settle(); !errors.Is(err, ErrConfig) || !strings.Contains(err.Error(), "delete "+mark) {
		t.Errorf("without TLS: %v, want a refusal", err)
	}
	trial, withSecret, withCertificates := exposed, exposed, exposed
	trial.ListenClientURLs = open.ListenClientURLs
	withSecret.SecretFile = filepath.Join(t.TempDir(), "secret")
	withCertificates.ClientTLS.Auto = true
	for name, cfg := range map[string]Config{
		"on loopback": trial, "with a secret": withSecret, "with certificates": withCertificates,
		"from an open cluster": restored(open, defaultURL), "for an open cluster": restored(protected, "http://192.0.2.1:2380"),
	} {
		if err := cfg.checkRestored(); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}

	check(t, exposed.layout().MarkProtected(disk.OS(), false))
	if _, err := os.Stat(mark); err == nil {
		t.Error("the mark of the restore stays beside that of the secret")
	}
}
