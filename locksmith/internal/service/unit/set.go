package unit

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/coordd/coordd/locksmith/internal/host/unitname"
	"github.com/coordd/coordd/locksmith/internal/systemd"
)

// sharedDropIn is how the generator marks a part that another service uses too.
const sharedDropIn = "50-lock-leader-shared.conf"

// Set is the state of a service and of all that belongs to it.
type Set struct {
	Main *systemd.Unit
	// Parts are its sockets, and the units that are PartOf= it, also indirectly.
	Parts []*systemd.Unit
	// Shared are parts that another service uses too. systemd stops them with the service; the holder leaves them alone.
	Shared []*systemd.Unit
}

// Owned returns the units that may run only on the leader.
func (s *Set) Owned() []*systemd.Unit { return append([]*systemd.Unit{s.Main}, s.Parts...) }

// IsDown reports whether no owned unit runs, or has a job queued.
func (s *Set) IsDown() bool {
	return !slices.ContainsFunc(s.Owned(), func(c *systemd.Unit) bool { return !c.IsDown() })
}

// hasStopped is IsDown, but ignores jobs that are queued. Without the permit, those start nothing.
func (s *Set) hasStopped() bool {
	return !slices.ContainsFunc(s.Owned(), func(c *systemd.Unit) bool { return !c.HasStopped() })
}

// isBusy reports whether systemd starts or stops a unit of the set, or is about to.
func (s *Set) isBusy() bool {
	return slices.ContainsFunc(append(s.Owned(), s.Shared...), func(c *systemd.Unit) bool {
		return c.HasJob || c.IsDeactivating()
	})
}

// nextToStop returns the units whose stop is queued, and waits for no other unit of the set.
func (s *Set) nextToStop() []*systemd.Unit {
	queued := slices.DeleteFunc(append(s.Owned(), s.Shared...), func(c *systemd.Unit) bool { return !c.HasJob })
	return slices.DeleteFunc(slices.Clone(queued), func(c *systemd.Unit) bool {
		return slices.ContainsFunc(queued, func(later *systemd.Unit) bool { return slices.Contains(c.Before, later.ID) })
	})
}

// PartNames returns the names of the parts that are not shared.
func (s *Set) PartNames() (names []string) {
	for _, part := range s.Parts {
		names = append(names, part.ID)
	}
	return names
}

// ReadSet asks systemd for the parts each time, because instances come and go. The only parts of a job are its sockets.
func (u *Unit) ReadSet(ctx context.Context) (*Set, error) {
	main, err := u.ReadOf(ctx, u.Name)
	if err != nil {
		return nil, fmt.Errorf("status of %s: %w", u.Name, err)
	}
	if main.HasStopped() && main.Restarts == 0 && !u.Has(PermitFile) && u.HasWaitingStart(ctx, &main) {
		main.HasJob = false // that start belongs to the next run, so the end of this one neither cancels it nor waits for it
	}
	s := &Set{Main: &main}
	queue := main.Sockets()
	if !u.isJob() {
		queue = append(queue, main.ConsistsOf...)
	}
	seen := map[string]bool{main.ID: true}
	for ; len(queue) > 0; queue = queue[1:] {
		name := queue[0]
		if seen[name] {
			continue
		}
		seen[name] = true
		part, err := u.ReadOf(ctx, name)
		if err != nil {
			return nil, fmt.Errorf("status of %s: %w", name, err)
		}
		if u.isShared(&part, main.ConsistsOf) {
			s.Shared = append(s.Shared, &part)
			continue
		}
		s.Parts = append(s.Parts, &part)
		queue = append(queue, part.ConsistsOf...)
	}
	byName := func(a, b *systemd.Unit) int { return strings.Compare(a.ID, b.ID) }
	slices.SortFunc(s.Parts, byName)
	slices.SortFunc(s.Shared, byName)
	return s, nil
}

// isShared follows the generator. Of a part that the generator has missed, only the loaded units tell. siblings are other parts.
func (u *Unit) isShared(part *systemd.Unit, siblings []string) bool {
	if u.IsGated(part) || len(part.PartOf) == 0 {
		return false
	}
	isMark := func(path string) bool { return filepath.Base(path) == sharedDropIn }
	isOther := func(name string) bool {
		return unitname.HasServiceType(name) && name != u.Name && !slices.Contains(siblings, name)
	}
	users := slices.Concat(part.PartOf, part.WantedBy, part.RequiredBy)
	return slices.ContainsFunc(part.DropIns, isMark) || slices.ContainsFunc(users, isOther)
}

// Starts reports whether a new leader starts a part: the part is enabled, or another unit of the set pulls it in.
func (s *Set) Starts(part *systemd.Unit) bool {
	return part.StartsAtBoot() || slices.ContainsFunc(s.Owned(), func(c *systemd.Unit) bool {
		return slices.Contains(c.StartedUnits(), part.ID)
	})
}

// Start queues the start of the service. It also starts the parts that the gate has skipped at the boot, and those in also.
func (u *Unit) Start(ctx context.Context, also ...string) error {
	s, err := u.ReadSet(ctx)
	if err != nil {
		return err
	}
	u.ResetFailed(ctx, s.Parts...)
	var before, after []string // systemd orders only the jobs that it has already
	for _, part := range s.Parts {
		wantedBy := slices.Concat(part.WantedBy, part.RequiredBy)
		switch {
		case !part.Load.IsLoaded(), part.RefusesStart, slices.Contains(wantedBy, u.Name):
		case !part.StartsAtBoot():
		case slices.Contains(part.Before, u.Name):
			before = append(before, part.ID)
		default:
			after = append(after, part.ID)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, CallTimeout)
	defer cancel()
	for _, name := range slices.Concat(before, []string{u.Name}, after) {
		if err := u.Systemd.Start(ctx, name); err != nil {
			return err
		}
	}
	for _, name := range also {
		_ = u.Systemd.Start(ctx, name) // a transient unit has ended with its stop
	}
	return nil
}
