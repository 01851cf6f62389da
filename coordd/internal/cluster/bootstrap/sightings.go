package bootstrap

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/coordd/internal/cluster/identity"
	"github.com/coordd/coordd/proto/coordpb"
)

// Memory keeps what a machine has seen across restarts. Only [Search.Run] calls it.
type Memory interface {
	Sightings() identity.Sightings
	// Remember adds sightings. It fails unless they and all earlier ones are durable.
	Remember(identity.Sightings) error
	// Advise returns the commands with which an operator decides about a sighting.
	Advise(identity.Sighting) string
}

// sightingOfCall returns the sighting of a machine that has told where its cluster is.
func sightingOfCall(r *coordpb.MembersRequest) identity.Sighting {
	caller, members := r.GetCaller(), r.GetPeerUrls()
	if caller.GetLogId() != 0 && len(members) == 1 { // its own record, which has another address after a restore
		members = nil
	}
	return identity.Sighting{
		Kind: identity.HasData, At: time.Now(), Cluster: caller.GetClusterId(),
		Where:   cmp.Or(strings.Join(caller.GetPeerUrls(), ","), "an unknown address"),
		Holders: slices.Concat(caller.GetPeerUrls(), members),
	}
}

// obstacle stores the sightings of a round. It returns why they or earlier ones forbid a new cluster, or "".
func (s *Search) obstacle(found []identity.Response, replies identity.Replies) (string, error) {
	s.mu.Lock()
	saw, told := s.calls, s.told
	s.calls = nil
	s.mu.Unlock()
	if len(saw) > 0 {
		s.lastCall = saw[len(saw)-1]
	}
	for _, a := range found {
		saw = append(saw, a.Sighting(identity.HasData, time.Now()))
	}
	var stranger *identity.Sighting
	if s.OtherSecret != nil {
		stranger = s.OtherSecret()
	}
	if stranger != nil {
		saw = append(saw, *stranger)
	}
	if err := s.Memory.Remember(saw); err != nil {
		if seen := s.Memory.Sightings().Obstacle(saw, replies); seen != nil {
			err = fmt.Errorf("%v. %s. Also, %w", seen, s.Memory.Advise(*seen), err)
		}
		return "", err
	}

	switch seen := s.Memory.Sightings().Obstacle(saw, replies); {
	case seen == nil:
		return "", nil
	case stranger != nil && time.Since(stranger.At) < s.Quiet:
		return fmt.Sprintf("a machine with the data of a cluster calls from %s, and %s. %s", stranger.Where, stranger.Detail, s.Memory.Advise(*seen)), nil
	case time.Since(s.lastCall.At) < s.Quiet:
		return "a machine with the data of a cluster calls, but no member answers at " + strings.Join(told, ", ") +
			". If they are lost, run `coordctl member plan` on the machine that calls (peer URL: " + s.lastCall.Where +
			"): it says whether to restore a backup, or which machine to start with --force-new-cluster", nil
	default:
		return fmt.Sprintf("%v. %s", seen, s.Memory.Advise(*seen)), nil
	}
}
