package coordd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/coordd/coordd/coordd/peer"
	"github.com/coordd/coordd/proto/coordpb"
)

// checkOwner refuses the data of another member: two processes must never vote as one, and a copied
// directory would allow that. A member may return with another name or with other peer URLs, because
// both can change while it is down. If both differ, the flags are another member's.
func (s *storage) checkOwner(cfg *Config, peerTLS peer.ClientTLS) error {
	if s.store.Removed(s.memberID) {
		return nil // the others may still need its vote: see Server.awaitRemoval
	}
	members := s.store.Members()
	own := memberByID(members, s.memberID)
	if own == nil {
		return s.explain(cfg, fmt.Errorf("coordd: the store in %s does not contain its own member %x", cfg.layout().Snap(), s.memberID))
	}
	if cfg.joins() {
		return s.checkMoved(cfg, peerTLS, own)
	}
	if own.Name == "" || cfg.isAt(own) || own.Name == cfg.Name && !slices.ContainsFunc(members, cfg.isExactly) {
		return nil
	}
	urls := strings.Join(cfg.InitialAdvertisePeerURLs, ",")
	return fmt.Errorf("coordd: the data in %s belong to member %s at %s, but the flags say %s at %s: use the flags of that member, or another --data-dir. If that member itself has a new name and new URLs, start it with --name %s, run 'coordctl member update %x --peer-urls=%s', and then restart it with the new name",
		cfg.dataDir(), own.Name, strings.Join(own.PeerUrls, ","), cfg.Name, urls, own.Name, own.Id, urls)
}

// checkMoved is checkOwner for a machine with --join. At another address, its data may be the copy of a machine that still
// votes. So it becomes an observer, unless it is the only voter. That deletes its log, so the cluster must have a quorum
// without it.
func (s *storage) checkMoved(cfg *Config, peerTLS peer.ClientTLS, own *coordpb.Member) error {
	voters := s.store.ConfState().GetVoters()
	if cfg.isAt(own) || slices.Equal(voters, []uint64{own.Id}) {
		return nil
	}
	var urls []string
	for _, m := range s.store.Members() {
		if slices.Contains(voters, m.Id) && len(m.PeerUrls) > 0 {
			urls = append(urls, m.PeerUrls[0])
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), membersTimeout)
	defer cancel()
	answers := slices.DeleteFunc(peer.Meet(ctx, peerTLS, urls, &coordpb.MembersRequest{}), func(a peer.Meeting) bool {
		return a.Response.GetClusterId() != s.clusterID
	})
	if len(answers) <= len(voters)/2 {
		return fmt.Errorf("coordd: the data in %s belong to the member at %s, but this machine is at %s. It can join as an observer, but only %d of %d voters answer, so the cluster may need its vote. Start the others, or give this machine its old address. If the cluster runs on other machines by now, delete the data",
			cfg.dataDir(), strings.Join(own.PeerUrls, ","), strings.Join(cfg.InitialAdvertisePeerURLs, ","), len(answers), len(voters))
	}
	if err := errors.Join(s.release(), cfg.layout().BecomeObserver(s.fs, s.clusterID)); err != nil {
		return err
	}
	return errNewRole
}

// isAt reports whether the flags have a peer URL of m. No two members of a cluster share one.
func (c *Config) isAt(m *coordpb.Member) bool {
	return shareURL(m.PeerUrls, c.InitialAdvertisePeerURLs) || shareURL(m.PeerUrls, c.ListenPeerURLs)
}

// isExactly reports whether the flags have both the name and a peer URL of m.
func (c *Config) isExactly(m *coordpb.Member) bool { return m.Name == c.Name && c.isAt(m) }

// shareURL reports whether two lists have a URL in common, in any spelling.
func shareURL(a, b []string) bool {
	b = spelledAlike(b)
	return slices.ContainsFunc(spelledAlike(a), func(url string) bool { return slices.Contains(b, url) })
}
