package coordd

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"

	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/coordd/internal/storage"
	"github.com/coordd/coordd/coordd/internal/storage/damage"
	"github.com/coordd/coordd/coordd/internal/storage/datadir"
	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/proto/coordpb"
)

// With AllowPlain, both ports serve everybody. That costs an open cluster nothing, but it would open one that has certificates
// of its own.

const (
	leaveCertificatesPage = "docs/guides/tls.md#move-from-certificates-to-a-secret"
	// keepCertificates is the advice for a machine with both a secret and certificates of its own.
	keepCertificates = "If the cluster runs with certificates, keep their flags, and start without --secret-file and --allow-plain. " +
		"It cannot move to a secret one machine at a time: see " + leaveCertificatesPage
)

func hasTLS(url string) bool { return member.WithTLS(url) == url }

// adviseMove says how the running cluster of this machine gets a secret.
func (c *Config) adviseMove() string {
	if c.ClientTLS.Enabled() || slices.ContainsFunc(slices.Concat(c.ListenClientURLs, c.ListenPeerURLs), hasTLS) {
		return "To move a running cluster to the secret, see docs/guides/protect-open-cluster.md"
	}
	return "While an open cluster moves to the secret, give --allow-plain instead"
}

// settleFirstSecret finds out whether existing data get their first secret, and refuses AllowPlain before anything is written.
// Call it after settleProtected.
func (c *Config) settleFirstSecret() error {
	if !c.hasSecret() || c.protected || c.observes() { // an observer starts only if its sources accept it
		return nil
	}
	if _, err := os.Stat(c.layout().Store()); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	moves, err := c.layout().HasNote(disk.OSReading(), datadir.MovesToSecret)
	if err != nil {
		return c.layout().AdviseAccess(err)
	}
	c.firstSecret = !moves
	if !c.firstSecret || !c.AllowPlain {
		return nil
	}
	if report, err := damage.Examine(c.layout()); err == nil && report.Contents != nil {
		return c.checkAllowPlain(report.Contents.Members)
	}
	return nil // storage.Open explains or repairs such data, and admitAllowPlain checks them then
}

// leavesCertificates reports whether the data, with these members, have used TLS without a secret until now.
func (c *Config) leavesCertificates(members []*coordpb.Member) bool {
	if !c.firstSecret {
		return false
	}
	// A switch that was interrupted under an earlier release has left no note. Its machines still have http in their settings.
	someUseTLS := slices.ContainsFunc(member.PeerURLs(members), hasTLS)
	return allUseTLS(members) || (someUseTLS && slices.ContainsFunc(c.InitialAdvertisePeerURLs, hasTLS))
}

func (c *Config) checkAllowPlain(members []*coordpb.Member) error {
	if !c.leavesCertificates(members) {
		return nil
	}
	return fmt.Errorf("%w: --allow-plain would give all keys to anybody: the members in %s use TLS, and never had a secret. %s",
		ErrConfig, c.dataDir(), keepCertificates)
}

// admitAllowPlain notes in the open data whether the machine moves to a secret. If so, a later start knows that peer URLs with
// https come from 'coordctl secret switch'.
func (c *Config) admitAllowPlain(data *storage.Storage) error {
	switch {
	case c.observes():
		return nil
	case !c.hasSecret():
		return data.Dir.ClearNote(data.FS, datadir.MovesToSecret)
	case !c.AllowPlain:
		return nil
	}
	if data.Store != nil {
		if err := c.checkAllowPlain(data.Store.Members()); err != nil {
			return err
		}
	}
	return data.Dir.SetNote(data.FS, datadir.MovesToSecret)
}

// noteMoveBeforeRebuild is admitAllowPlain for data that a rebuild is about to create. Their peer URLs may have https, but only
// members with the secret can have sent those.
func (c *Config) noteMoveBeforeRebuild() error {
	if !c.AllowPlain || c.firstSecret {
		return nil
	}
	if err := disk.OS().MkdirAll(c.layout().Member()); err != nil {
		return fmt.Errorf("coordd: --data-dir %s: %w", c.dataDir(), err)
	}
	return c.layout().SetNote(disk.OS(), datadir.MovesToSecret)
}
