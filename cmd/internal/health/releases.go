package health

import (
	"cmp"
	"maps"
	"slices"
	"strings"
)

func judgeReleases(f *facts, found *findings) (State, string) {
	const earlier = "an earlier release" // it does not tell which
	view := f.members.value
	machines := map[string][]string{} // by release
	for _, m := range sortedMembers(view) {
		release := cmp.Or(m.GetState().GetVersion(), earlier)
		if view.isEtcd {
			release = "etcd " + m.GetState().GetStatus().GetVersion()
		}
		if m.GetAnswered() {
			machines[release] = append(machines[release], m.Label())
		}
	}
	for _, o := range view.GetObservers() {
		release := cmp.Or(o.GetVersion(), earlier)
		machines[release] = append(machines[release], o.GetName())
	}
	releases := slices.Sorted(maps.Keys(machines))
	switch {
	case len(releases) == 0:
		return Unknown, noView
	case len(releases) > 1:
		var parts []string
		for _, release := range releases {
			parts = append(parts, release+" on "+few(machines[release]))
		}
		found.add(Problem{
			Code: MixedReleases, Summary: "The machines of the store run different releases.", Cause: strings.Join(parts, "; "),
			Remedy: f.rollingRestart().Advise("Install the same release on each machine, and restart one after the other") +
				". See docs/guides/upgrade.md.",
		})
		return OK, strings.Join(releases, ", ")
	case releases[0] == earlier:
		return Unknown, "the members run an earlier release, and do not tell which"
	}
	return OK, releases[0] + " on " + count(len(machines[releases[0]]), "machine")
}
