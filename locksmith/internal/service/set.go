package service

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/coordd/coordd/locksmith/internal/systemd"
)

// sharedDropIn is how the generator marks a part that another service uses too.
const sharedDropIn = "50-lock-leader-shared.conf"

// set is the state of a service and of all that belongs to it.
type set struct {
	main *systemd.Unit
	// parts are its sockets, and the units that are PartOf= it, also indirectly.
	parts []*systemd.Unit
	// shared are parts that another service uses too. systemd stops them with the service; the holder leaves them alone.
	shared []*systemd.Unit
}

// owned returns the units that may run only on the leader.
func (s *set) owned() []*systemd.Unit { return append([]*systemd.Unit{s.main}, s.parts...) }

func (s *set) isDown() bool {
	return !slices.ContainsFunc(s.owned(), func(c *systemd.Unit) bool { return !c.IsDown() })
}

// hasStopped is isDown, but ignores jobs that are queued. Without the permit, those start nothing.
func (s *set) hasStopped() bool {
	return !slices.ContainsFunc(s.owned(), func(c *systemd.Unit) bool { return !c.HasStopped() })
}

// isBusy reports whether systemd starts or stops a unit of the set, or is about to.
func (s *set) isBusy() bool {
	return slices.ContainsFunc(append(s.owned(), s.shared...), func(c *systemd.Unit) bool {
		return c.HasJob || c.IsDeactivating()
	})
}

// nextToStop returns the units whose stop is queued, and waits for no other unit of the set.
func (s *set) nextToStop() []*systemd.Unit {
	queued := slices.DeleteFunc(append(s.owned(), s.shared...), func(c *systemd.Unit) bool { return !c.HasJob })
	return slices.DeleteFunc(slices.Clone(queued), func(c *systemd.Unit) bool {
		return slices.ContainsFunc(queued, func(later *systemd.Unit) bool { return slices.Contains(c.Before, later.ID) })
	})
}

func (s *set) partNames() (names []string) {
	for _, part := range s.parts {
		names = append(names, part.ID)
	}
	return names
}

// readSet asks systemd for the parts each time, because instances come and go. The only parts of a job are its sockets.
func (u *Unit) readSet(ctx context.Context) (*set, error) {
	main, err := u.readOf(ctx, u.Name)
	if err != nil {
		return nil, fmt.Errorf("status of %s: %w", u.Name, err)
	}
	if main.HasStopped() && main.Restarts == 0 && !u.has(permitFile) && u.hasWaitingStart(ctx, &main) {
		main.HasJob = false // that start belongs to the next run, so the end of this one neither cancels it nor waits for it
	}
	s := &set{main: &main}
	queue := socketsOf(&main)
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
		part, err := u.readOf(ctx, name)
		if err != nil {
			return nil, fmt.Errorf("status of %s: %w", name, err)
		}
		if u.isShared(&part, main.ConsistsOf) {
			s.shared = append(s.shared, &part)
			continue
		}
		s.parts = append(s.parts, &part)
		queue = append(queue, part.ConsistsOf...)
	}
	byName := func(a, b *systemd.Unit) int { return strings.Compare(a.ID, b.ID) }
	slices.SortFunc(s.parts, byName)
	slices.SortFunc(s.shared, byName)
	return s, nil
}

// isShared follows the generator. Of a part that the generator has missed, only the loaded units tell. siblings are other parts.
func (u *Unit) isShared(part *systemd.Unit, siblings []string) bool {
	if u.isGated(part) || len(part.PartOf) == 0 {
		return false
	}
	isMark := func(path string) bool { return filepath.Base(path) == sharedDropIn }
	isOther := func(name string) bool { return isService(name) && name != u.Name && !slices.Contains(siblings, name) }
	users := slices.Concat(part.PartOf, part.WantedBy, part.RequiredBy)
	return slices.ContainsFunc(part.DropIns, isMark) || slices.ContainsFunc(users, isOther)
}

func isSocket(name string) bool  { return strings.HasSuffix(name, ".socket") }
func isService(name string) bool { return strings.HasSuffix(name, ".service") }
func isMount(name string) bool   { return strings.HasSuffix(name, ".mount") }
func isTarget(name string) bool  { return strings.HasSuffix(name, ".target") }

func startsAtBoot(c *systemd.Unit) bool {
	return slices.ContainsFunc(slices.Concat(c.WantedBy, c.RequiredBy), isTarget)
}

// starts reports whether a new leader starts a part: the part is enabled, or another unit of the set pulls it in.
func (s *set) starts(part *systemd.Unit) bool {
	return startsAtBoot(part) || slices.ContainsFunc(s.owned(), func(c *systemd.Unit) bool {
		return slices.Contains(dependencies(c), part.ID)
	})
}

// start queues the start of the service. It also starts the parts that the gate has skipped at the boot, and those in also.
func (u *Unit) start(ctx context.Context, also ...string) error {
	s, err := u.readSet(ctx)
	if err != nil {
		return err
	}
	u.resetFailed(ctx, s.parts...)
	var before, after []string // systemd orders only the jobs that it has already
	for _, part := range s.parts {
		wantedBy := slices.Concat(part.WantedBy, part.RequiredBy)
		switch {
		case !part.Load.IsLoaded(), part.RefusesStart, slices.Contains(wantedBy, u.Name):
		case !startsAtBoot(part):
		case slices.Contains(part.Before, u.Name):
			before = append(before, part.ID)
		default:
			after = append(after, part.ID)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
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
