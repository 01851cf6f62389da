package webapi

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/coordd/coordd/e2e/doctable"
)

// purposes explains each route.
var purposes = map[string]string{
	"groups":  "returns all groups, with their limits and holders",
	"plan":    "returns the machines of a group in the order in which they reboot, as 'locksmithctl plan' does",
	"updates": "returns the machines of a group by their last complete update, the oldest first, as 'locksmithctl updates' does",
	"watch":   "streams the plan: immediately, and after each change",
	"changes": "streams only the revision, which tells a client when to ask again",
	"turns":   "estimates when the next machines get a slot",
	"explain": "returns one machine, why it waits, and its events",
	"history": "returns the events of a group, or of the cluster",
	"pause":   "stops the reboots of a group, or of all groups",
	"resume":  "ends a pause",
	"set-max": "sets how many machines of a group may be down at once",
	"unlock":  "releases the slot of a machine",
	"forget":  "removes a missing machine from the list of its group, or makes others stop waiting for an unhealthy one",

	"hold":         "keeps one machine from rebooting for some time",
	"unhold":       "ends the hold of a machine",
	"set-schedule": "replaces those parts of a group's schedule that the request has",

	"rollout/start":  "starts a rollout",
	"rollout/list":   "lists the rollouts",
	"rollout/status": "returns the report of a rollout",
	"rollout/wait":   "returns the report when the rollout is over, failed or stuck",
	"rollout/pause":  "lets no further machine of a rollout begin",
	"rollout/resume": "ends the pause of a rollout",
	"rollout/cancel": "ends a rollout for good",
	"rollout/retry":  "lets failed machines try again",
	"rollout/skip":   "continues a rollout without some machines",
}

// meanings explains each field of a request.
var meanings = map[string]string{
	"group": "names the group. `rollout/start` requires it. Without it, the other routes of rollouts look at all groups, and all " +
		"other routes at the group `default`. A group that the store does not know has an empty plan, and can be paused and limited",
	"cluster": "`true` means all groups together. Do not give a group then",
	"machine": "names a machine by its ID or host name, and is required. `explain` also takes the beginning of one",
	"lines":   "says how many of the newest events to return; the default is 50. The store keeps about 1,000 for each group",
	"reason":  "says why, for those who read the history. `pause`, `hold`, `unlock` and `forget` require it. It must not be only spaces",
	"max":     "sets the limit, from 0 to 1000000, and is required. 0 stops all reboots",
	"fence":   "releases the slot only if it still has this fence, and not a slot that the machine got later",
	"force": "with `true`, `unlock` also removes a record that cannot be read; `machine` is its ID then. `hold` then accepts an ID " +
		"that the store does not know. `resume` and `rollout/resume` need it to end a pause that has joined another",
	"limit": "asks for an excerpt with at most this many of the machines that match. It can be 0",
	"find":  "asks for an excerpt with the machines that have this ID, or this text in their name, in upper or lower case",

	"since": "ends only the pause or the hold that began at this time: its `since` in the plan, or `paused.at` of a rollout. " +
		"If there is another one, the answer is 409",
	"old_max":     "changes the limit only if it is still this one, or if the new one is 0. Otherwise the answer is 409",
	"keep_longer": "has no effect: the answer is always 409 if the machine has a hold that ends later than the new one",
	"selection":   "starts the rollout only if it has the same machines as the dry run that answered with this `selection`",

	"for":           "says how long the hold lasts, such as `7d`",
	"windows":       "lists when machines may go down, such as `[\"Sat 02:00 3h UTC\"]`",
	"blackouts":     "lists when none may, such as `[\"2026-12-20..2027-01-02 UTC holidays\"]`. The answer is 409 if the list drops a blackout that has not ended. `[]` clears the list",
	"pause_between": "sets the time after each return in which no machine goes down, such as `10m`",

	"id":          "names the rollout. Without it, the route takes the rollout that is not over, or else the newest",
	"machines":    "lists machine IDs or host names. `skip` requires it. Without it, `start` takes all machines, and `retry` the failed ones",
	"zones":       "lists the zones whose machines take part, as --zone of 'locksmithctl rollout start' does",
	"kernel":      "names the kernel that the machines must boot, as --kernel does",
	"restart":     "names a unit to restart instead of rebooting, as --restart does",
	"update":      "with `true`, the machines run their update, as with --update",
	"needed":      "with `true`, only machines that need a reboot take part, as with --needed",
	"at":          "says when the rollout begins, as a time of RFC 3339",
	"expires":     "says when the rollout expires, as a time of RFC 3339 or as a duration after `at`, such as `14d`",
	"stuck_after": "says how long one step of a machine may take, as --stuck-after does",
	"dry_run":     "with `true`, the route answers but changes nothing",
}

func TestReference(t *testing.T) {
	const page = "../../../docs/reference/http.md"
	rows, used := doctable.Header("Route", "Methods", "Fields", "What it does"), map[string]bool{}
	for _, name := range slices.Sorted(maps.Keys(routes)) {
		var fields []string
		for field := range strings.FieldsSeq(routes[name].fields) {
			fields, used[field] = append(fields, doctable.Code(field)), true
		}
		rows = append(rows, doctable.Row(doctable.Code(base+name), routes[name].methods, strings.Join(fields, ", "), doctable.Sentence(purposes[name])))
	}
	doctable.Check(t, page, "routes for reboots", rows)

	rows = doctable.Header("Field", "What it does")
	for _, field := range slices.Sorted(maps.Keys(used)) {
		rows = append(rows, doctable.Row(doctable.Code(field), doctable.Sentence(meanings[field])))
	}
	doctable.Check(t, page, "fields for reboots", rows)

	if want := slices.Sorted(maps.Keys(routes)); !slices.Equal(slices.Sorted(maps.Keys(purposes)), want) {
		t.Errorf("purposes must explain exactly the routes %q", want)
	}
	if want := slices.Sorted(maps.Keys(used)); !slices.Equal(slices.Sorted(maps.Keys(meanings)), want) {
		t.Errorf("meanings must explain exactly the fields %q", want)
	}
}
