//go:build long

package authz

// caller is a kind of client. Authentication is enabled.
type caller int

const (
	stranger caller = iota // has no credentials
	impostor               // has a wrong password or an invalid token
	reader                 // may read /a/
	writer                 // may read and write /b/, and /coordd/ with the locks of coord.v1
	root                   // has role root
	callers
)

// rule says which permission a request needs, and which answer each caller gets.
type rule struct {
	needs   string
	gets    [callers]answer // from a member that has caught up
	joining answer          // for all callers, from a member that has not; "": as in gets, but unavailable instead of served
	fails   string          // the error that permitted callers get, if the request cannot succeed
}

// failing returns the rule for a request that cannot succeed: permitted callers get this error.
func (r rule) failing(text string) rule {
	r.fails = text
	return r
}

// The answers are for stranger, impostor, reader, writer and root, in this order.
var (
	nothing     = rule{"nothing", [callers]answer{served, served, served, served, served}, served, ""}
	readyMember = rule{"a member that has caught up", [callers]answer{served, served, served, served, served}, unavailable, ""}
	noBadToken  = rule{"no token, or a good one", [callers]answer{served, badToken, served, served, served}, unavailable, ""}
	anyUser     = rule{"a user", [callers]answer{noUser, badToken, served, served, served}, unavailable, ""}
	keysOfA     = rule{"permission for /a/", [callers]answer{noUser, badToken, served, denied, served}, unavailable, ""}
	keysOfB     = rule{"permission for /b/", [callers]answer{noUser, badToken, denied, served, served}, unavailable, ""}
	keysOfLocks = rule{"permission for /coordd/", [callers]answer{noUser, badToken, denied, served, served}, unavailable, ""}
	otherKeys   = rule{"permission for keys that neither user has", [callers]answer{noUser, badToken, denied, denied, served}, unavailable, ""}
	theReader   = rule{"to be the reader, or role root", [callers]answer{noUser, badToken, served, denied, served}, unavailable, ""}
	roleRoot    = rule{"role root", [callers]answer{noUser, badToken, denied, denied, served}, unavailable, ""}
	fleetToken  = rule{"a token of FleetLock", [callers]answer{noToken, noToken, noToken, noToken, served}, "", ""}
)

// row is a method, a request for it, and the rule for that request.
//
// A gRPC method is called over gRPC and through the JSON gateway. The request is JSON for both. In it, <x> means the
// base64 of x, and $n a new number in each request. [fixture.prepare] sets the other names with $.
type row struct {
	method  string
	request string
	rule    rule
}

// table says who may do what. The order matters: some rows use what an earlier row has created.
var table = []row{
	// Keys.
	{"etcdserverpb.KV/Range", `{"key": </a/x>}`, keysOfA},
	{"etcdserverpb.KV/Range", `{"key": </a/x>, "serializable": true}`, keysOfA},
	{"etcdserverpb.KV/Range", `{"key": </a/>, "range_end": </c/>, "count_only": true}`, otherKeys},
	{"etcdserverpb.KV/RangeStream", `{"key": </a/x>}`, keysOfA},
	{"etcdserverpb.KV/Put", `{"key": </b/x>, "value": <new>}`, keysOfB},
	{"etcdserverpb.KV/Put", `{"key": </a/x>, "value": <new>}`, otherKeys},
	{"etcdserverpb.KV/Put", `{"key": </a/x>, "value": "$large"}`, otherKeys.failing("database space exceeded")},
	{"etcdserverpb.KV/DeleteRange", `{"key": </b/old>}`, keysOfB},
	{"etcdserverpb.KV/Txn", `{"success": [{"request_put": {"key": </b/x>}}]}`, keysOfB},
	{"etcdserverpb.KV/Txn", `{"compare": [{"key": </a/x>, "target": "VERSION"}], "failure": [{"request_put": {"key": </b/x>}}]}`, otherKeys},
	{"etcdserverpb.KV/Compact", `{"revision": 2}`, roleRoot},
	{"etcdserverpb.Watch/Watch", `{"create_request": {"key": </a/x>}}`, keysOfA},
	{"etcdserverpb.Watch/Watch", `{"create_request": {"key": <\0>, "range_end": <\0>}}`, otherKeys},

	// Leases. $lease has a key in /b/.
	{"etcdserverpb.Lease/LeaseGrant", `{"TTL": 600}`, anyUser},
	{"etcdserverpb.Lease/LeaseKeepAlive", `{"ID": $lease}`, keysOfB},
	{"etcdserverpb.Lease/LeaseTimeToLive", `{"ID": $lease}`, anyUser},
	{"etcdserverpb.Lease/LeaseTimeToLive", `{"ID": $lease, "keys": true}`, keysOfB},
	{"etcdserverpb.Lease/LeaseLeases", `{}`, keysOfB},
	{"etcdserverpb.Lease/LeaseRevoke", `{"ID": $lease}`, keysOfB},

	// Locks and elections of etcd. $session is a lease.
	{"v3lockpb.Lock/Lock", `{"name": </b/lock>, "lease": $session}`, keysOfB},
	{"v3lockpb.Lock/Lock", `{"name": </b/lock-$n>}`, keysOfB},
	{"v3lockpb.Lock/Unlock", `{"key": </b/lock/$sessionHex>}`, keysOfB},
	{"v3electionpb.Election/Campaign", `{"name": </b/office>, "lease": $session, "value": <me>}`, keysOfB},
	{"v3electionpb.Election/Leader", `{"name": </b/office>}`, keysOfB},
	{"v3electionpb.Election/Observe", `{"name": </b/office>}`, keysOfB},
	{"v3electionpb.Election/Proclaim", `{"leader": $leadership, "value": <you>}`, keysOfB},
	{"v3electionpb.Election/Resign", `{"leader": $leadership}`, keysOfB},

	// coord.v1. $lock and $term are the tokens of a lock and of a leader.
	{"coord.v1.Locks/Acquire", `{"name": "lock-$n", "try": true}`, keysOfLocks},
	{"coord.v1.Locks/Acquire", `{"name": "lock-$n"}`, keysOfLocks},
	{"coord.v1.Locks/List", `{"name": "lock"}`, keysOfLocks},
	{"coord.v1.Semaphores/SetLimit", `{"name": "pool", "limit": 100}`, keysOfLocks},
	{"coord.v1.Semaphores/GetLimit", `{"name": "pool"}`, keysOfLocks},
	{"coord.v1.Semaphores/Acquire", `{"name": "pool", "try": true}`, keysOfLocks},
	{"coord.v1.Semaphores/List", `{"name": "pool"}`, keysOfLocks},
	{"coord.v1.Elections/Campaign", `{"name": "office-$n", "value": "me"}`, keysOfLocks},
	{"coord.v1.Elections/Proclaim", `{"token": "$term", "value": "you"}`, keysOfLocks},
	{"coord.v1.Elections/Transfer", `{"token": "$term", "candidate": "00000000000000000000000000000000"}`, keysOfLocks.failing("candidate")},
	{"coord.v1.Elections/GetLeader", `{"name": "/b/term"}`, keysOfLocks},
	{"coord.v1.Elections/Observe", `{"name": "/b/term"}`, keysOfLocks},
	{"coord.v1.Elections/List", `{"name": "/b/term"}`, keysOfLocks},
	{"coord.v1.Barriers/Hold", `{"name": "gate-$n"}`, keysOfLocks},
	{"coord.v1.Barriers/Release", `{"name": "gate-1"}`, keysOfLocks},
	{"coord.v1.Barriers/Wait", `{"name": "open"}`, keysOfLocks},
	{"coord.v1.Sessions/Open", `{}`, keysOfLocks},
	{"coord.v1.Sessions/Renew", `{"session": "$plain", "holds": [{"token": "$lock"}]}`, keysOfLocks},
	{"coord.v1.Sessions/Acquire", `{"session": "$plain", "attempt": "$n", "lock": "/b/plain-$n"}`, keysOfLocks},
	{"coord.v1.Sessions/Release", `{"session": "$plain", "attempt": "$n", "lock": "/b/plain-$n"}`, keysOfLocks},
	{"coord.v1.Sessions/Close", `{"session": "$plain"}`, keysOfLocks},
	{"coord.v1.Sessions/BeginRun", `{"token": "$lock", "scheduled": "2026-01-31T03:00:00Z"}`, keysOfLocks},
	{"coord.v1.Sessions/FinishRun", `{"token": "$lock", "scheduled": "2026-01-31T03:00:00Z"}`, keysOfLocks},
	{"coord.v1.Holds/Verify", `{"token": "$lock"}`, keysOfLocks},
	{"coord.v1.Holds/AskToRelease", `{"token": "$lock"}`, keysOfLocks},
	{"coord.v1.Holds/Release", `{"token": "$lock"}`, keysOfLocks},
	{"coord.v1.Holds/Abandon", `{"session": $termSession}`, keysOfLocks},
	{"coord.v1.Places/Observe", `{}`, anyUser}, // each user sees only what it may read
	{"coord.v1.Jobs/List", `{}`, anyUser},
	{"coord.v1.Places/Break", `{"key": </coordd/locks/gone/q/w/0123456789abcdef0123456789abcdef>, "create_revision": 1, "reason": "stuck"}`,
		keysOfLocks.failing("has already left")},
	{"coord.v1.History/Changes", `{"key": </a/x>}`, keysOfA},
	{"coord.v1.History/Moment", `{"time_millis": 99999999999999}`, anyUser},
	{"coord.v1.Recovery/Restore", `{"key": </a/>, "range_end": </a0>, "dry_run": true}`, keysOfA},
	{"coord.v1.Recovery/Restore", `{"values": [{"key": </a/x>, "value": <restored>}], "dry_run": true}`, keysOfA},
	{"coord.v1.Recovery/Restore", `{"values": [{"key": </a/restored-$n>}]}`, otherKeys},
	{"coord.v1.Recovery/Restore", `{"values": [{"key": </b/restored-$n>}]}`, keysOfB},
	{"coord.v1.History/Follow", `{}`, roleRoot},
	{"coord.v1.Recovery/ReportBackup", `{}`, roleRoot.failing("not about a backup of this cluster")},
	{"coord.v1.Freshness/Confirm", `{}`, anyUser},
	{"coord.v1.Members/Observe", `{}`, anyUser},
	{"coord.v1.Members/Defragment", `{"member_id": 5}`, roleRoot.failing("member not found")},
	{"coord.v1.Members/MoveLeader", `{"target_id": 5}`, roleRoot.failing("bad leader transferee")},
	{"coord.v1.Space/GetUsage", `{"prefix": </a/>, "depth": 2}`, keysOfA},
	{"coord.v1.Space/GetUsage", `{}`, otherKeys},
	{"coord.v1.Space/Limit", `{"prefix": </b/>, "max_keys": 1000000}`, roleRoot},
	{"coord.v1.Voters/Keep", `{"voters": 2}`, roleRoot.failing("must be 1, 3, 5 or 7")},
	{"coord.v1.Voters/Plan", `{}`, anyUser},
	{"coord.v1.Retention/Get", `{}`, anyUser},
	{"coord.v1.Retention/Set", `{}`, roleRoot.failing("give the seconds")},
	{"coord.v1.Users/GetLogin", `{}`, roleRoot.failing("user name not found")},
	{"coord.v1.Turns/Enter", `{"txn": {"success": [{"request_put": {"key": </b/q/1>}}]}, "queue": </b/q/>, "key": </b/q/1>}`, keysOfB},
	{"coord.v1.Fallbacks/Commit", `{"txn": {"success": [{"request_put": {"key": </b/x>}}]}, "denied_key": </b/y>}`, keysOfB.failing("may write the key")},
	{"coord.v1.Fallbacks/Commit", `{"txn": {"success": [{"request_put": {"key": </a/x>}}]}, "denied_key": </c/x>}`, otherKeys.failing("may write the key")},

	// Members. $learner has never run.
	{"etcdserverpb.Cluster/MemberList", `{}`, anyUser},
	{"etcdserverpb.Cluster/MemberList", `{"linearizable": true}`, anyUser},
	{"etcdserverpb.Cluster/MemberAdd", `{"peerURLs": ["$address"], "isLearner": true}`, roleRoot},
	{"etcdserverpb.Cluster/MemberUpdate", `{"ID": $learner, "peerURLs": ["$otherAddress"]}`, roleRoot},
	{"etcdserverpb.Cluster/MemberPromote", `{"ID": $learner}`, roleRoot.failing("in sync with leader")},
	{"etcdserverpb.Cluster/MemberRemove", `{"ID": $learner}`, roleRoot},

	// Maintenance.
	{"etcdserverpb.Maintenance/Status", `{}`, anyUser},
	{"etcdserverpb.Maintenance/Alarm", `{"action": "GET"}`, anyUser},
	{"etcdserverpb.Maintenance/Alarm", `{"action": "ACTIVATE", "memberID": 5, "alarm": "NOSPACE"}`, roleRoot},
	{"etcdserverpb.Maintenance/Defragment", `{}`, roleRoot},
	{"etcdserverpb.Maintenance/Hash", `{}`, roleRoot},
	{"etcdserverpb.Maintenance/HashKV", `{}`, roleRoot},
	{"etcdserverpb.Maintenance/Snapshot", `{}`, roleRoot},
	{"etcdserverpb.Maintenance/MoveLeader", `{"targetID": 5}`, roleRoot.failing("bad leader transferee")},
	{"etcdserverpb.Maintenance/Downgrade", `{"action": "CANCEL"}`, roleRoot},

	// Users. No caller is the user victim or has the role spare.
	{"etcdserverpb.Auth/AuthStatus", `{}`, noBadToken},
	{"etcdserverpb.Auth/Authenticate", `{"name": "reader", "password": "reader's"}`, readyMember},
	{"etcdserverpb.Auth/Authenticate", `{"name": "reader", "password": "wrong"}`, readyMember.failing("authentication failed, invalid user ID or password")},
	{"etcdserverpb.Auth/UserGet", `{"name": "reader"}`, theReader},
	{"etcdserverpb.Auth/UserGet", `{"name": "nobody"}`, roleRoot.failing("user name not found")},
	{"etcdserverpb.Auth/UserList", `{}`, roleRoot},
	{"etcdserverpb.Auth/UserAdd", `{"name": "user-$n", "password": "x"}`, roleRoot},
	{"etcdserverpb.Auth/UserChangePassword", `{"name": "victim", "password": "x"}`, roleRoot},
	{"etcdserverpb.Auth/UserGrantRole", `{"user": "victim", "role": "spare"}`, roleRoot},
	{"etcdserverpb.Auth/UserRevokeRole", `{"name": "victim", "role": "spare"}`, roleRoot},
	{"etcdserverpb.Auth/UserDelete", `{"name": "victim"}`, roleRoot},
	{"etcdserverpb.Auth/RoleGet", `{"role": "reader"}`, theReader},
	{"etcdserverpb.Auth/RoleList", `{}`, roleRoot},
	{"etcdserverpb.Auth/RoleAdd", `{"name": "role-$n"}`, roleRoot},
	{"etcdserverpb.Auth/RoleGrantPermission", `{"name": "spare", "perm": {"key": </c/>}}`, roleRoot},
	{"etcdserverpb.Auth/RoleRevokePermission", `{"role": "spare", "key": </c/>}`, roleRoot},
	{"etcdserverpb.Auth/RoleDelete", `{"role": "spare"}`, roleRoot},
	{"etcdserverpb.Auth/AuthEnable", `{}`, roleRoot},
	{"etcdserverpb.Auth/AuthDisable", `{}`, roleRoot},

	// The v2 API. It answers every refusal with 401 "Insufficient credentials".
	{"GET /v2/keys/a/x", ``, keysOfA},
	{"HEAD /v2/keys/a/x", ``, keysOfA},
	{"GET /v2/keys/a/x?quorum=true", ``, keysOfA},
	{"GET /v2/keys/a/x?wait=true&waitIndex=$v2Index", ``, keysOfA},
	{"GET /v2/keys/?recursive=true", ``, otherKeys},
	{"GET /v2/keys/?recursive=true&wait=true&waitIndex=$v2Index", ``, otherKeys},
	{"PUT /v2/keys/b/x", `value=new`, keysOfB},
	{"PUT /v2/keys/a/x", `value=new`, otherKeys},
	{"POST /v2/keys/b/", `value=new`, keysOfB},
	{"DELETE /v2/keys/b/x", ``, keysOfB},
	{"GET /v2/keys", ``, otherKeys},
	{"GET /v2/keys/coreos.com/updateengine/rebootlock/semaphore", ``, otherKeys},
	{"GET /v2/members", ``, anyUser},
	{"GET /v2/members/leader", ``, anyUser},
	{"POST /v2/members", `{"peerURLs": ["$address"]}`, roleRoot.failing("peerURL exists")},
	{"POST /v2/members", `{"peerURLs": ["no URL"]}`, roleRoot.failing("URL scheme")},
	{"PUT /v2/members/5", `{"peerURLs": ["$otherAddress"]}`, roleRoot.failing("No such member")},
	{"DELETE /v2/members/5", ``, roleRoot.failing("No such member")},
	{"GET /v2/machines", ``, anyUser},
	{"HEAD /v2/machines", ``, anyUser},
	{"GET /v2/stats/self", ``, anyUser},
	{"GET /v2/stats/store", ``, anyUser},
	{"GET /v2/stats/leader", ``, anyUser},
	{"GET /v2/auth/enable", ``, readyMember},
	{"PUT /v2/auth/roles/old", `{"role": "old"}`, roleRoot},
	{"GET /v2/auth/roles/old", ``, roleRoot},
	{"GET /v2/auth/roles", ``, roleRoot},
	{"DELETE /v2/auth/roles/old", ``, roleRoot},
	{"PUT /v2/auth/users/old", `{"user": "old", "password": "x"}`, roleRoot},
	{"GET /v2/auth/users/old", ``, roleRoot},
	{"GET /v2/auth/users", ``, roleRoot},
	{"DELETE /v2/auth/users/old", ``, roleRoot},
	{"PUT /v2/auth/enable", ``, roleRoot.failing("already enabled")},
	{"DELETE /v2/auth/enable", ``, roleRoot},
	{"POST /v3beta/kv/range", `{"key": </a/x>}`, keysOfA},

	// FleetLock has its own tokens instead of users. Here only root has one.
	{"POST /fleetlock/v1/pre-reboot", `{"client_params": {"id": "m1", "group": "default"}}`, fleetToken},
	{"POST /fleetlock/v1/steady-state", `{"client_params": {"id": "m1", "group": "default"}}`, fleetToken},
	{"POST /v1/pre-reboot", `{"client_params": {"id": "m1", "group": "default"}}`, fleetToken},
	{"POST /v1/steady-state", `{"client_params": {"id": "m1", "group": "default"}}`, fleetToken},

	// Reboots. Their keys are below locksmith/.
	{"GET /locksmith/v1/groups", ``, otherKeys},
	{"POST /locksmith/v1/groups", `{}`, otherKeys},
	{"GET /locksmith/v1/plan?group=web", ``, otherKeys},
	{"POST /locksmith/v1/plan", `{"group": "web"}`, otherKeys},
	{"GET /locksmith/v1/watch?group=web", ``, otherKeys},
	{"POST /locksmith/v1/watch", `{"group": "web"}`, otherKeys},
	{"GET /locksmith/v1/changes", ``, otherKeys},
	{"POST /locksmith/v1/changes", `{}`, otherKeys},
	{"GET /locksmith/v1/updates?group=web", ``, otherKeys},
	{"POST /locksmith/v1/updates", `{"group": "web"}`, otherKeys},
	{"GET /locksmith/v1/turns?group=web", ``, otherKeys},
	{"POST /locksmith/v1/turns", `{"group": "web"}`, otherKeys},
	{"GET /locksmith/v1/explain?machine=m9", ``, otherKeys.failing("no machine of the group")},
	{"POST /locksmith/v1/explain", `{"machine": "m9"}`, otherKeys.failing("no machine of the group")},
	{"GET /locksmith/v1/history?group=web", ``, otherKeys},
	{"POST /locksmith/v1/history", `{"group": "web"}`, otherKeys},
	{"POST /locksmith/v1/pause", `{"group": "web", "reason": "r"}`, otherKeys},
	{"POST /locksmith/v1/resume", `{"group": "web"}`, otherKeys},
	{"POST /locksmith/v1/set-max", `{"group": "web", "max": 2}`, otherKeys},
	{"POST /locksmith/v1/unlock", `{"machine": "m9", "reason": "r"}`, otherKeys.failing("slot is not held")},
	{"POST /locksmith/v1/rollout/start", `{"group": "web"}`, otherKeys.failing("has no machines")},
	{"GET /locksmith/v1/rollout/list", ``, otherKeys},
	{"POST /locksmith/v1/rollout/list", `{}`, otherKeys},
	{"GET /locksmith/v1/rollout/status", ``, otherKeys.failing("no rollout")},
	{"POST /locksmith/v1/rollout/status", `{}`, otherKeys.failing("no rollout")},
	{"GET /locksmith/v1/rollout/wait", ``, otherKeys.failing("no rollout")},
	{"POST /locksmith/v1/rollout/wait", `{}`, otherKeys.failing("no rollout")},
	{"POST /locksmith/v1/rollout/pause", `{}`, otherKeys.failing("no rollout")},
	{"POST /locksmith/v1/rollout/resume", `{}`, otherKeys.failing("no rollout")},
	{"POST /locksmith/v1/rollout/cancel", `{}`, otherKeys.failing("no rollout")},
	{"POST /locksmith/v1/rollout/retry", `{}`, otherKeys.failing("no rollout")},
	{"POST /locksmith/v1/rollout/skip", `{"machines": ["m9"]}`, otherKeys.failing("no rollout")},
	{"POST /locksmith/v1/set-schedule", `{"group": "db", "pause_between": "1m"}`, otherKeys},
	{"POST /locksmith/v1/hold", `{"group": "db", "machine": "m8", "for": "1h", "reason": "r", "force": true}`, otherKeys},
	{"POST /locksmith/v1/unhold", `{"group": "db", "machine": "m9"}`, otherKeys.failing("not on hold")},
	{"POST /locksmith/v1/forget", `{"machine": "m9", "reason": "r"}`, otherKeys.failing("no machine of the group")},

	// Health, version, metrics and profiles.
	{"grpc.health.v1.Health/Check", `{}`, nothing},
	{"grpc.health.v1.Health/List", `{}`, nothing},
	{"grpc.health.v1.Health/Watch", `{}`, nothing},
	{"GET /health", ``, readyMember},
	{"GET /livez", ``, nothing},
	{"GET /livez/serializable_read", ``, nothing},
	{"GET /readyz", ``, readyMember},
	{"GET /readyz/data_corruption", ``, nothing},
	{"GET /readyz/serializable_read", ``, nothing},
	{"GET /readyz/linearizable_read", ``, readyMember},
	{"GET /readyz/non_learner", ``, nothing},
	{"GET /version", ``, nothing},
	{"GET /peer-urls", ``, nothing},
	{"GET /metrics", ``, nothing},
	{"GET /console/", ``, nothing},
	{"GET /console/status", ``, readyMember},
	{"POST /console/parse", `{"kind": "size", "text": "1 MB"}`, nothing},
	{"GET /debug/pprof/", ``, nothing},
	{"GET /debug/pprof/cmdline", ``, nothing},
	{"GET /debug/pprof/symbol", ``, nothing},
}
