package rollout

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/internal/host/unitname"
	"github.com/coordd/coordd/locksmith/internal/machine"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/setting"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/human"
)

// Defaults and limits of a [Request].
const (
	DefaultLifetime   = 72 * time.Hour // from NotBefore until the expiry
	DefaultStuckAfter = 15 * time.Minute
	MaxLifetime       = 90 * 24 * time.Hour // from the start until the expiry

	maxText  = 200 // bytes of a reason or a name
	maxShown = 5   // names in an error
)

// Request describes a new rollout. A machine must match Zones and Names.
type Request struct {
	Group  string
	Zones  []string // empty: all
	Names  []string // host names, with or without the domain, or machine ids; empty: all
	Kernel string   // machines that run it are left out, and the others must run it afterwards; "": any
	Unit   string   // to restart, with or without ".service"; "": the machines reboot
	Update bool     // the machines run their update, and reboot if they then need to
	Needed bool     // machines that need no reboot are left out

	Reason, By string
	NotBefore  time.Time     // zero: now
	Expires    time.Time     // zero: after DefaultLifetime
	StuckAfter time.Duration // 0: DefaultStuckAfter

	// UnlessFailed refuses an update while a machine of the group has failed in its last one, and no operator has answered that.
	UnlessFailed bool
	// Selection refuses the rollout unless it has the same machines as the view with this [View.Selection]. "": any.
	Selection string
}

// Check returns what is wrong with the request, as an [ErrInvalid], or nil. It does not need the store.
func (q *Request) Check(now time.Time) error {
	var f setting.Errors
	f.Add("group", setting.Name(q.Group))
	f.Add("reason", checkText(q.Reason))
	f.Add("by", checkText(q.By))
	f.Add("kernel", checkText(q.Kernel))
	f.If(q.Kernel != "" && !kernelPattern.MatchString(q.Kernel), "kernel", "%.80q is not the beginning of what 'uname -r' prints, such as 6.12", q.Kernel)
	f.If(slices.Contains(q.Names, ""), "machines", "a name is empty")
	f.If(q.Unit != "" && !unitname.IsFull(unitname.Full(q.Unit)), "unit", "%.80q is not a name such as nginx.service", q.Unit)
	f.If(q.Unit != "" && q.Kernel != "", "kernel", "a restart does not change the kernel")
	f.If(q.Update && q.Unit != "", "update", "a rollout either updates or restarts a unit")
	f.If(q.Update && q.Kernel != "", "kernel", "an update installs the kernel that the repositories have")
	f.If(q.UnlessFailed && !q.Update, "unless failed", "it applies only to an update")
	f.If(q.Needed && q.Update, "needed", "an update reboots the machines that need it anyway")
	f.If(q.Needed && q.Unit != "", "needed", "it chooses the machines that need a reboot, not a restart")
	f.If(q.StuckAfter != 0 && q.StuckAfter < time.Second, "stuck after", "%v must be at least 1s", human.Duration(q.StuckAfter))
	expires := q.expiry(now)
	f.If(!expires.After(now) || !expires.After(q.NotBefore), "expiry", "the rollout would expire before it begins")
	f.If(expires.Sub(now) > MaxLifetime, "expiry", "the rollout must expire within %s", human.Duration(MaxLifetime))
	if err := errors.Join(f...); err != nil {
		return errorf(ErrInvalid, "%s", strings.ReplaceAll(err.Error(), "\n", "; "))
	}
	return nil
}

func checkText(text string) error {
	if len(text) > maxText {
		return fmt.Errorf("it has %d bytes; at most %d are allowed", len(text), maxText)
	}
	return setting.Text(text)
}

func (q *Request) expiry(now time.Time) time.Time {
	switch {
	case !q.Expires.IsZero():
		return q.Expires
	case q.NotBefore.After(now):
		return q.NotBefore.Add(DefaultLifetime)
	}
	return now.Add(DefaultLifetime)
}

// view returns the rollout that the request asks for, without its ID and its epoch.
func (q *Request) view(fleet *slots.Snapshot, now time.Time) (*View, error) {
	targets, err := q.selectFrom(listed(fleet, q.Group))
	if err != nil {
		return nil, err
	}
	v := &View{Rollout: Rollout{
		Group: q.Group, Kernel: q.Kernel, Update: q.Update, Needed: q.Needed, Reason: q.Reason, By: q.By,
		Started: now.UTC(), Expires: q.expiry(now).UTC(), Partial: len(q.Names)+len(q.Zones) > 0,
		StuckAfterSeconds: int64(cmp.Or(q.StuckAfter, DefaultStuckAfter) / time.Second),
	}}
	if q.NotBefore.After(now) {
		v.NotBefore = q.NotBefore.UTC()
	}
	if q.Unit != "" {
		v.Unit = unitname.Full(q.Unit)
	}
	agents := machine.Index[*slots.Status]{}
	for i, a := range fleet.Groups[q.Group].Agents {
		agents.Set(a.Identity(), &fleet.Groups[q.Group].Agents[i])
	}
	for _, t := range targets {
		t.LeftOut = q.leavesOut(&t, agents.Get(t.Identity()))
		v.add(t, nil)
	}
	v.sort()
	if len(v.Targets) == 0 {
		return nil, q.nothingToDo(v.LeftOut)
	}
	v.Machines, v.FirstStage, v.LastStage = len(v.Targets), v.Targets[0].Stage, v.Targets[len(v.Targets)-1].Stage
	v.rank(fleet.Holders())
	return v, nil
}

const needsUnknown = "its agent does not say whether it needs a reboot"

// leavesOut returns why a selected machine has nothing to do, or "". agent is nil if it does not respond.
func (q *Request) leavesOut(t *Target, agent *slots.Status) string {
	switch {
	case q.Kernel != "" && machine.RunsKernel(t.Kernel, q.Kernel):
		return "it runs " + t.Kernel + " already"
	case !q.Needed, agent != nil && agent.NeedsReboot():
		return ""
	case agent == nil, agent.Undecided && !agent.Unhealthy:
		return needsUnknown
	}
	return "it needs no reboot"
}

func (q *Request) nothingToDo(leftOut []Target) error {
	var unknown []string
	for _, t := range leftOut {
		if t.LeftOut == needsUnknown {
			unknown = append(unknown, t.Name())
		}
	}
	none := "no machine"
	if q.Kernel != "" { // those that run it may need one
		none += " without kernel " + q.Kernel
	}
	switch {
	case !q.Needed:
		return errorf(ErrNothingToDo, "all %d machines run kernel %s already", len(leftOut), q.Kernel)
	case len(unknown) > 0:
		return errorf(ErrNothingToDo, "%s is known to need a reboot, but there is no answer from %s", none, line.Few(unknown, ", ", maxShown))
	}
	return errorf(ErrNothingToDo, "%s needs a reboot", none)
}

// listed returns the machines of a group: those that are alive, down for a reboot, or absent.
func listed(fleet *slots.Snapshot, group string) (all []Target) {
	g := fleet.Groups[group]
	if g == nil {
		return nil
	}
	seen := machine.Index[bool]{}
	add := func(t Target, priority int) {
		if !seen.Get(t.Identity()) {
			seen.Set(t.Identity(), true)
			t.Attempt, t.sortKey = 1, SortKey(t.ID, t.Stage, priority)
			all = append(all, t)
		}
	}
	for _, a := range g.Agents {
		add(Target{ID: a.ID, Hostname: a.Hostname, Zone: a.Zone, Stage: a.Stage, Kernel: a.Kernel, BootID: a.BootID}, a.Priority)
	}
	counts := machine.Index[bool]{} // other entries are of machines that have another name or group now
	for _, a := range fleet.Absent(group) {
		counts.Set(a.Identity(), true)
	}
	for _, r := range fleet.Holders() {
		counts.Set(r.Identity(), true)
	}
	for _, r := range g.Queue {
		counts.Set(r.Identity(), true)
	}
	for _, m := range g.Machines {
		if t := (Target{ID: m.ID, Hostname: m.Hostname, Zone: m.Zone, Stage: m.Stage, Kernel: m.Kernel}); counts.Get(t.Identity()) {
			add(t, m.Priority)
		}
	}
	return all
}

// selectFrom applies the names and the zones. Each of them must match a machine: otherwise it may be misspelled.
func (q *Request) selectFrom(all []Target) (selected []Target, err error) {
	if len(all) == 0 {
		return nil, errorf(ErrNoMachines, "group %s has no machines with an agent", q.Group)
	}
	if len(q.Names) > 0 {
		if all, err = q.named(all); err != nil {
			return nil, err
		}
	}
	for _, zone := range q.Zones {
		if !slices.ContainsFunc(all, func(t Target) bool { return t.Zone == zone }) {
			return nil, errorf(ErrNoMachines, "none of these machines of group %s is in zone %.80q", q.Group, zone)
		}
	}
	return slices.DeleteFunc(all, func(t Target) bool { return len(q.Zones) > 0 && !slices.Contains(q.Zones, t.Zone) }), nil
}

// named returns the machines with the request's names. Each name must mean exactly one.
func (q *Request) named(all []Target) (named []Target, err error) {
	index := map[string][]int{} // by id, and by the first label of the host name
	for i, t := range all {
		index[t.ID] = append(index[t.ID], i)
		if label := firstLabel(t.Hostname); label != t.ID {
			index[label] = append(index[label], i)
		}
	}
	isNamed := map[int]bool{}
	for _, name := range q.Names {
		meant := slices.Concat(index[name], index[firstLabel(name)])
		slices.Sort(meant)
		meant = slices.DeleteFunc(slices.Compact(meant), func(i int) bool { return all[i].ID != name && !slots.SameHost(all[i].Hostname, name) })
		switch {
		case len(meant) == 0:
			return nil, errorf(ErrNoMachines, "no machine of group %s is called %.80q", q.Group, name)
		case len(meant) > 1:
			var names []string
			for _, i := range meant {
				names = append(names, all[i].Name()+" ("+all[i].ID+")")
			}
			return nil, errorf(ErrInvalid, "%q may be any of %s", name, line.Few(names, ", ", maxShown))
		case !isNamed[meant[0]]:
			isNamed[meant[0]], named = true, append(named, all[meant[0]])
		}
	}
	return named, nil
}

func firstLabel(hostname string) string {
	label, _, _ := strings.Cut(strings.ToLower(hostname), ".")
	return label
}

// kernelPattern matches a kernel's release or its beginning. With 6.12.x or v6.12, every machine would reboot and fail.
var kernelPattern = regexp.MustCompile(`^\d+(\.\d+)*([-+_~][\w.+~-]*\w\+?|\+|\.[a-wyz][\w.+~-]*)?$`)
