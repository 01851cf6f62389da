package peer

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/proto/coordv1"
)

// release answers for a machine of this release, or of one that is too old.
type release struct {
	coordpb.UnimplementedPeerServer
	isTooOld bool
}

func (r release) State(context.Context, *coordpb.StateRequest) (*coordv1.MemberState, error) {
	return &coordv1.MemberState{KnowsMirroredLocks: true, KnowsMirroredElections: !r.isTooOld}, nil
}

func TestObserverAndSourceRefuseAnOldRelease(t *testing.T) {
	old := release{isTooOld: true}
	for name, c := range map[string]struct{ member, observer release }{
		"an old source":   {member: old},
		"an old observer": {observer: old},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := startMixed(t, c.member, c.observer)

			if len(f.lost) == 0 {
				t.Fatalf("%s: the observer is still fed", name)
			}
			if err := <-f.lost; !strings.Contains(err.Error(), "upgrade it to e50cfaa0 first") {
				t.Errorf("%s: the error does not say what to do: %v", name, err)
			}
		})
	}
}
