// Package webapi serves over HTTP what locksmithctl shows and changes. coordd has it at
// /locksmith/v1/ on its client port. The answers are the documents of 'locksmithctl -o json',
// with the same fields. Later versions may add fields.
//
// # Requests
//
// A request has a JSON object as its body. All fields are optional, except as noted. Unknown fields are an error.
// Requests that only read are also served as GET, with the same fields in the query: GET /locksmith/v1/plan?group=web.
// Changes need POST.
//
//	POST /locksmith/v1/groups   {}                                                  all groups
//	POST /locksmith/v1/plan     {"group":"web"}                                     locksmithctl plan
//	POST /locksmith/v1/watch    {"group":"web"}                                     locksmithctl watch
//	POST /locksmith/v1/changes  {}                                                  when to ask again
//	POST /locksmith/v1/turns    {"group":"web"}                                     when machines get a slot
//	POST /locksmith/v1/explain  {"group":"web","machine":"web-7"}                   locksmithctl explain
//	POST /locksmith/v1/history  {"group":"web","lines":50}                          locksmithctl history
//	POST /locksmith/v1/pause    {"group":"web","reason":"the kernel does not boot"} locksmithctl pause
//	POST /locksmith/v1/resume   {"group":"web"}                                     locksmithctl resume
//	POST /locksmith/v1/set-max  {"group":"web","max":2}                             locksmithctl set-max
//	POST /locksmith/v1/unlock   {"group":"web","machine":"web-7","reason":"broken"} locksmithctl unlock
//	POST /locksmith/v1/forget   {"group":"web","machine":"web-7","reason":"broken"} locksmithctl forget
//
//	group    without it, the group "default". A group that the store does not know has an empty plan,
//	         and can be paused and limited
//	cluster  for history, pause and resume: true means all groups together; do not give a group then
//	machine  required for explain, unlock and forget: machine id or hostname; for explain also the beginning of one
//	lines    newest events to return; without it, 50. The store keeps about 1,000 for each group
//	reason   required for pause, unlock and forget; the history shows it
//	max      required for set-max: 0 to 1000000; 0 stops all reboots
//	fence    for unlock: release the slot only if it still has this fence, and not one that the machine got later
//	force    for unlock: true also removes a record that cannot be read. machine is its id then
//
// If users are enabled, a request acts with the permissions of its user: the one of the token in the
// header Authorization, as from /v3/auth/authenticate, or else of the client certificate. Reading needs
// read permission for the keys that start with "locksmith/", and changes also need write permission.
//
// # Documents
//
// groups returns the groups by name, each as 'locksmithctl status' shows it, and the terms of the cluster:
//
//	{"groups": [{"available":0, "group":"web", "max":1, "holders":[{"id":"4f2e", "hostname":"web-7", …}], "waiting":3, "revision":81}],
//	 "cluster": {"policy":{"max":20}, "standing":{}}, "revision":81}
//
// A paused group also has "pause":{"by":"admin@10.0.0.9","reason":"…","since":"2026-03-01T02:00:00Z"}. The
// pause is the cluster's if the group itself is not paused. "damaged" is as in a plan.
//
// plan returns the machines in the order in which they reboot:
//
//	{"group": "web",
//	 "policy": {"max":1, "per_zone":1, "breaker":3},
//	 "standing": {"pause":{…}, "failures":1, "returned":{"0":"2026-03-01T02:00:00Z"}},
//	 "cluster": {"policy":{}, "standing":{}},
//	 "machines": [
//	   {"id":"4f2e", "hostname":"web-7", "zone":"rack-7", "stage":0, "priority":0,
//	    "standing":"holds", "phase":"rebooting", "since":"2026-03-01T02:10:00Z",
//	    "wanted":"/run/reboot-required exists", "why":["its agent does not respond"],
//	    "record":{"id":"4f2e", "group":"web", "phase":"rebooting", "phase_since":"…", "since":"…", "fence":77, …}},
//	   {"id":"77ab", "hostname":"web-8", "stage":0, "priority":0, "standing":"waits", "phase":"waiting",
//	    "state":"queued", "since":"…", "wanted":"…", "why":["every slot is taken: by web-7"]}],
//	 "damaged": [{"key":"locksmith/slots/holders/web/x", "group":"web", "id":"x", "why":"…"}],
//	 "revision": 81}
//
//	standing  holds: has a slot, phase says how far it is; next: gets the next slot; waits: is in the queue;
//	          kept: needs a reboot, but its window or a blocker forbids it; settled: needs none;
//	          missing: its agent does not respond; silent: likewise, but that may be due to the store
//	down      true if the limits count the machine: it has a slot, or is silent or missing with count_missing in the policy
//	undecided true if it is settled only because its agent cannot tell whether it needs a reboot
//	failed    true if it is not healthy after its reboot, although it has no slot
//	last_seen of a missing machine: when its agent was last known to be alive
//	kernel    its release, and os that of the system; kernel_before and os_before are from before the reboot at "rebooted"
//	state     what its agent does; missing if the agent does not respond
//	why       reasons why it does not continue, as sentences: slots, windows, blockers, failed health checks
//	reasons   the same for programs: {"code":"rollout-paused", "subject":"4f2e81a06f"}. Package locksmith/reason has the codes
//	unhealthy true if its health checks fail while it has no slot; later stages wait for it
//	wanted_since
//	          since when its own triggers have been asking for a reboot, if it is neither in the queue nor has a slot
//	updated   when its last update ended
//	opens     when its window opens, if it waits for that
//	record    its slot. "failed" says why the machine was not healthy after the reboot. The slot of a restart
//	          is of another group: give that one to unlock. "stayed_up" says that a drain was undone, without a reboot.
//	          "updated" says that the slot has been in the phase updating
//	rollouts  those in effect; "binds" is the reason why one keeps its machines from rebooting
//	policy    the limits that were set. Without max, one machine may be down. With rollouts_only, a machine that needs a
//	          reboot is kept, with the reason awaits-rollout
//	failures  failed returns in a row. After "breaker" of them, 3 without it, the group pauses
//	outdated  machines whose agents are of an earlier release, and may not follow the plan
//	canary_warnings
//	          sentences about machines that boot a kernel for which the group has no canary
//	shared_members
//	          members of the store that several machines name as their own, with those machines
//	damaged   missing if every record can be read. One with an id stops all grants until unlock with force
//
// watch returns one plan per line: the present one at once, and a new one after each change. Many
// changes in a short time give one plan. The stream ends when the client closes it or the member stops;
// connect again then. If it fails after the first line, its last line is {"error":{"code":14,"message":"…"}}.
//
// After each read of the fleet, watch and rollout/wait rest ten times as long as a read takes, from 0.5 s to 10 s.
//
// changes is a stream like watch, but reads no machines. It returns {"revision":81} at once, and a quarter of a second after
// a key about reboots or rollouts has changed.
//
// turns returns when the next machines, at most 1,000, will probably get a slot. each_ns is how long a reboot usually
// takes; it is missing until one has succeeded. A machine is missing if its turn depends on a person or a blocker:
//
//	{"each_ns":240000000000, "turns":[{"id":"77ab", "hostname":"web-8", "at":"2026-03-01T02:14:00Z"}]}
//
// explain returns a machine as in a plan, with the newest events about it. standing is "absent" if only the
// history knows the machine. history returns events, oldest first:
//
//	{"id":"4f2e", "hostname":"web-7", "standing":"holds", …, "history":[{"event":"granted", …}]}
//	[{"time":"2026-03-01T02:10:00Z", "group":"web", "event":"granted", "id":"4f2e", "hostname":"web-7",
//	  "by":"locksmithd", "reason":"/run/reboot-required exists", "revision":77}]
//
//	event  granted, rebooting, back, failed, returned, released, ended, unlocked, paused, resumed, forgotten, hold, unhold
//
// pause returns the new pause, resume the standing before it, set-max the old and the new limit, unlock the
// record of the released slot or, if it could not be read, its error, and forget the machine's entry in the list. "by" is
// the user and the address of the client, or the address alone if users are disabled:
//
//	{"by":"admin@10.0.0.9", "reason":"the kernel does not boot", "since":"2026-03-01T02:00:00Z"}
//	{"pause":{"by":"admin@10.0.0.9", …}, "failures":1}
//	{"max":2, "old_max":1}
//	{"id":"4f2e", "group":"web", "hostname":"web-7", "phase":"held", …}
//	{"id":"x", "error":"…"}
//	{"id":"4f2e", "group":"web", "hostname":"web-7", "kernel":"6.12.9", "seen":"2026-03-01T02:00:00Z", …}
//
// # Schedules
//
//	POST /locksmith/v1/hold          {"group":"web","machine":"web-7","for":"7d","reason":"a migration"}
//	POST /locksmith/v1/unhold        {"group":"web","machine":"web-7"}
//	POST /locksmith/v1/set-schedule  {"group":"web","windows":["Sat 02:00 3h UTC"],"blackouts":[],"pause_between":"10m"}
//
// hold and unhold are those of locksmithctl, and return the hold. With "force":true, hold accepts an id that the store does
// not know. set-schedule replaces the fields that it has, as 'locksmithctl policy' does, and returns the schedule:
//
//	{"id":"4f2e", "hostname":"web-7", "by":"admin@10.0.0.9", "reason":"a migration", "since":"…", "until":"…", "warnings":["…"]}
//	{"windows":["Sat 02:00 3h UTC"], "blackouts":["2026-12-20..2027-01-02 UTC holidays"], "pause_between_seconds":600, "holds":[…]}
//
// A plan has it as "schedule". "closed" says why its windows and blackouts forbid reboots now, and "unscheduled" names the
// agents of an earlier release, which ignore it. A machine has its "hold". "paused_units" has the pauses of the groups of
// restarts, by group.
//
// # Rollouts
//
// These are the commands of 'locksmithctl rollout'. They also need permission for the keys that start with
// "locksmith-rollouts/", and to read "/coordd/epoch". list, status and wait are also served as GET.
//
//	POST /locksmith/v1/rollout/start   {"group":"web","reason":"kernel 6.12","at":"2026-03-01T02:00:00Z"}
//	POST /locksmith/v1/rollout/list    {"group":"web"}
//	POST /locksmith/v1/rollout/status  {"id":"4f2e81a06f"}
//	POST /locksmith/v1/rollout/wait    {"id":"4f2e81a06f"}
//	POST /locksmith/v1/rollout/pause   {"id":"4f2e81a06f","reason":"the error rate is rising"}
//	POST /locksmith/v1/rollout/resume  {"id":"4f2e81a06f"}
//	POST /locksmith/v1/rollout/cancel  {"id":"4f2e81a06f","reason":"the wrong kernel"}
//	POST /locksmith/v1/rollout/retry   {"id":"4f2e81a06f","machines":["web-7"]}
//	POST /locksmith/v1/rollout/skip    {"id":"4f2e81a06f","machines":["web-7"],"reason":"broken"}
//
//	group     required for start. For the others, all groups without it
//	id        without it, the rollout that is not over, or else the newest
//	machines  machine ids or hostnames; required for skip. Without it, start takes all and retry the failed ones
//	zones, kernel, restart, stuck_after   for start, as the flags of locksmithctl; zones is a list
//	update, needed   for start: true, as the flags of locksmithctl
//	at, expires   for start: times of RFC 3339; expires may be a duration after at, such as "14d"
//	dry_run   true: answer, but change nothing
//
// start and status return a report; package report has its fields. wait returns it when the rollout is over, failed or stuck,
// and sends nothing until then. Its status is 200 in each of these cases: see "state". If start has nothing to do, its report
// has no "id", and the state done.
//
//	{"id":"4f2e81a06f", "group":"web", "state":"running", "summary":"12 of 50 done, 1 stuck, 37 waiting", "expected_end":"…",
//	 "counts":{"done":12, …},
//	 "problems":[{"kind":"missing", "hostname":"web-3", "why":"…", "advice":[{"when":"…", "command":"locksmithctl …"}]}],
//	 "targets":[{"name":"web-1", "stage":0, "state":"done", "steps":[{"step":"draining", "at":"…"}, …], "kernel":"6.12.9"}, …]}
//
// A target of an update has "update" from when that begins. Its "result" is running, failed, succeeded or needs-reboot.
// "untried" has the packages that no canary has run. Without "packages", the machine cannot list them:
//
//	{"unit":"locksmith-apt-upgrade.service", "result":"succeeded", "rebooted":false,
//	 "packages":{"count":2, "first":["curl 7.88.1-10", "nginx 1.22.1-9"]}, "untried":{"count":1, "first":["nginx 1.22.1-9"]}}
//
// list returns the first fields of each report, up to the summary. pause, resume and cancel return the rollout's record,
// retry and skip the names of the machines. Targets and problems have "reasons" beside "why".
//
// start, pause and cancel, and the pause of a group, also name what may go down anyway:
//
//	{…, "warnings":["…"],
//	 "unaffected":{"groups":["db"], "begun":[…], "own_requests":[…], "earlier_agents":[…], "not_following":[…], "fleetlock":[…]}}
//
// # Excerpts
//
// With limit or find, plan and rollout/status return an excerpt, which has only some of the machines. A dry run of rollout/start
// accepts limit too. An excerpt is compressed if the client accepts gzip.
//
//	POST /locksmith/v1/plan            {"group":"web","limit":50}
//	POST /locksmith/v1/rollout/status  {"group":"web","limit":50,"find":"web-7"}
//
//	find   a machine id, or a part of a name in upper or lower case; without it, all machines match
//	limit  how many of the machines that match to return, at least 0; without it, all. One whose whole name is find is never cut off
//
// An excerpt also has every machine that is rebooting or updating, is on hold, or needs a person, such as a failed or missing one.
// Such a machine has "unmatched":true if it does not match. "more" counts the machines that match and were cut off. "groups"
// says how many slots of each group are taken, except in a dry run.
//
// The excerpt of a plan has the first machines that match, and the head of the queue. "counts" has all machines by standing, and
// "awaiting_rollout" counts those with the reason awaits-rollout. "expected" and "each_ns" are from turns. "outdated",
// "unscheduled" and "shared_members" are left out:
//
//	{"group":"web", …, "machines":[{"id":"77ab", …, "expected":"2026-03-01T02:14:00Z"}, …], "more":4950,
//	 "counts":{"holds":1, "waits":4999}, "awaiting_rollout":0, "each_ns":240000000000, "groups":[{"group":"web", "taken":1}]}
//
// The excerpt of a report has limit machines of each stage, spread evenly over its order; "position" is the index in that order.
// It also has the first limit machines with an update, beginning with those that have untried packages. "stages" and "updates"
// count the machines that match. "counts" and "problems" are complete, and "unaffected" is left out. The lists of names in
// "unforeseen", "untried", "kernels" and "left_out" have a count and the first 20:
//
//	{"id":"4f2e81a06f", …, "targets":[{"name":"web-101", …, "position":100}, …], "more":4950, "updates":0,
//	 "stages":[{"stage":0, "machines":5000, "counts":{"done":12, "stuck":1, "waiting":4987}}],
//	 "left_out":[{"why":"it needs no reboot", "machines":{"count":300, "first":["web-2", …]}}]}
//
// # Errors
//
// An error has an HTTP status of 400 or more, and a body with the code of gRPC and a text that says what to do:
//
//	{"code":5, "message":"slot is not held: see plan for the machines that hold one"}
//
//	400   3  the request is malformed, a field is missing or out of range, or there is no token
//	400   9  the state does not allow it: a name fits several machines, a record cannot be read, or a machine is not missing
//	401  16  the token has expired: log in again
//	403   7  the user has no permission for these keys
//	404   5  no such route or machine, or the machine holds no slot
//	405  12  wrong method: changes need POST
//	413   3  the body is too large
//	429   8  too many requests
//	503  14  the store does not answer
package webapi
