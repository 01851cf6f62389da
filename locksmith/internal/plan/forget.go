package plan

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/slots"
)

// Forget removes the silent or missing machine with this id or host name from the list, and returns it. A machine that was
// installed again has its name twice in the list: the one that is alive stays. Forget returns [slots.ErrNotMissing] if only
// such machines have the name, and otherwise a [*NameError] unless exactly one has.
func Forget(ctx context.Context, g *slots.Group, name, by, reason string, now time.Time) (*slots.Machine, error) {
	s, err := g.Snapshot(ctx)
	if err != nil {
		return nil, err
	}
	var found []slots.Machine
	var names []string
	for _, a := range s.Absent(g.Name()) {
		if isCalled(a.ID, a.Hostname, name) {
			found, names = append(found, a.Machine), append(names, a.Name()+" ("+a.ID+")")
		}
	}
	if len(found) == 1 {
		return &found[0], g.Forget(ctx, found[0], by, reason, now)
	}
	if len(found) > 1 {
		return nil, &NameError{len(found), fmt.Sprintf("%q may be any of %s", name, strings.Join(names, ", "))}
	}
	for _, m := range Of(s, g.Name(), now).Machines {
		switch {
		case !isCalled(m.ID, m.Hostname, name):
		case m.Holder != nil:
			return nil, fmt.Errorf("%w: %q holds a slot; %s", slots.ErrNotMissing, name, m.Holder.HowToRelease())
		default:
			return nil, fmt.Errorf("%w: the agent of %q is alive; stop it first, or wait a minute if it has crashed", slots.ErrNotMissing, name)
		}
	}
	return nil, &NameError{0, fmt.Sprintf("no machine of the group is called %q", name)}
}
