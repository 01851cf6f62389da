package health

import (
	"errors"
	"fmt"
	"strings"

	"github.com/coordd/coordd/proto/storeerr"
)

// errRejected marks an endpoint that answers, and disagrees with the caller about TLS.
var errRejected = errors.New("the TLS handshake fails")

// splitError says that the endpoints belong to several clusters. Then no fact is known to be of the one that the caller means.
type splitError struct {
	one, other attempt[memberView]
}

func (*splitError) Error() string { return "the endpoints belong to different clusters" }

// findSplit returns a [splitError] if two of the views cannot be of the same cluster.
func findSplit(views []attempt[memberView]) error {
	for i, one := range views {
		for _, other := range views[i+1:] {
			if one.value.excludes(other.value) || other.value.excludes(one.value) {
				return &splitError{one, other}
			}
		}
	}
	return nil
}

// excludes reports whether another view comes from outside this cluster. Equal cluster IDs prove nothing: they are made from the
// flags, so an erased, restored or forced member may have that of its former cluster.
func (v memberView) excludes(other memberView) bool {
	if differ(v.clusterID(), other.clusterID()) {
		return true
	}
	theirs := other.member(other.GetAskedId())
	if theirs == nil { // an observer has only asked the members that it knows
		return false
	}
	if ours := v.member(theirs.GetId()); ours != nil {
		return differ(ours.GetState().GetHostId(), theirs.GetState().GetHostId())
	}
	// A member that has just been added or removed follows the same leader.
	leader := statusOf(v.member(v.GetAskedId())).GetLeader()
	return leader != 0 && leader != statusOf(theirs).GetLeader()
}

// differ reports whether two values are known, and not the same.
func differ[T comparable](a, b T) bool {
	var unknown T
	return a != unknown && b != unknown && a != b
}

// clusterID returns 0 if no member has told it.
func (v memberView) clusterID() uint64 {
	for _, m := range v.GetMembers() {
		if id := statusOf(m).GetHeader().GetClusterId(); id != 0 {
			return id
		}
	}
	return 0
}

func (e *splitError) problem() Problem {
	var sides []string
	for _, side := range []attempt[memberView]{e.one, e.other} {
		sides = append(sides, fmt.Sprintf("%s is in cluster %x of %s, at revision %d",
			side.route.endpoint, side.value.clusterID(), few(labels(sortedMembers(side.value))), side.value.revision()))
	}
	return Problem{
		Code:     OtherCluster,
		Summary:  "The endpoints belong to different clusters, so a lock can have two holders.",
		Cause:    strings.Join(sides, "; "),
		Commands: []string{commented("coordctl endpoint status -w table", "shows each endpoint")},
	}
}

// addFailedEndpoints adds a problem for each endpoint that runs, but has given no view while another one has. It returns a
// continuation of the summary with the endpoints that are merely silent, as that of a retired machine is. Those are a
// problem only if they are as many as the voters: an erased member that serves alone looks like that.
func addFailedEndpoints(f *facts, found *findings) string {
	var silent []string
	for _, failed := range f.failedEndpoints {
		endpoint := failed.route.endpoint
		if !storeerr.IsAccess(failed.err) && storeerr.KindOf(failed.err) != storeerr.Joining && !errors.Is(failed.err, errRejected) {
			silent = append(silent, endpoint)
			continue
		}
		found.add(Problem{
			Code:    EndpointRefuses,
			Subject: endpoint,
			Summary: "The endpoint " + endpoint + " refuses this client, while others serve it.",
			Cause:   whyNoAnswer(storeerr.Status(failed.err).Message()),
		})
	}
	isExplained := len(f.members.value.silent()) > 0 || len(f.closedPorts) > 0
	if len(silent) == 0 || isExplained {
		return ""
	}
	noAnswer := "no answer from " + few(silent)
	if voters := f.members.value.Voters(); len(silent) >= len(voters) {
		found.add(Problem{
			Code:    EndpointsSilent,
			Summary: "The cluster that answers is smaller than its endpoints suggest.",
			Cause:   "only " + few(labels(voters)) + " can vote, and there is " + noAnswer,
		})
	}
	return "; " + noAnswer
}
