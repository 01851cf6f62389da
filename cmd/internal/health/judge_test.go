package health

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"
	"unicode"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/coordd/coordd/cmd/internal/secrets"
	"github.com/coordd/coordd/locksmith/operator/report"
	"github.com/coordd/coordd/locksmith/overview"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/services"
)

var now = time.Date(2026, 3, 1, 12, 0, 30, 0, time.UTC)

// healthy returns the facts of a busy cluster of three, in which n1 leads.
func healthy() *facts {
	view := &coordv1.ObserveMembersResponse{AskedId: 1}
	for id := uint64(1); id <= 3; id++ {
		view.Members = append(view.Members, &coordv1.MemberView{Id: id, Name: fmt.Sprint("n", id), Answered: true, State: &coordv1.MemberState{
			Status: &pb.StatusResponse{
				Header: &pb.ResponseHeader{ClusterId: 0xc, Revision: 77}, Leader: 1, RaftTerm: 2, RaftIndex: 9000, RaftAppliedIndex: 9000,
				DbSize: 1e8, DbSizeInUse: 2e7, DbSizeQuota: 2e9,
			},
			Version: "v2", LimitUsePercent: 90, CertificateExpiresSeconds: now.Add(certificateNotice).Unix(),
			Certificates: []*coordv1.Validity{{NotBeforeSeconds: now.AddDate(-1, 0, 0).Unix(), NotAfterSeconds: now.Add(certificateNotice).Unix()}},
			Secret:       &coordv1.SecretState{Fingerprints: []string{"aa"}, Switched: true},
			Disk:         &coordv1.DiskState{FreeBytes: 5e9, TotalBytes: 9e9, RoomBytes: 4e9, FittingQuotaBytes: 2e9},
			Backup:       &coordv1.BackupState{Revision: 77, TimeMillis: now.Add(-backupMaxAge).UnixMilli()},
		}})
	}
	f := &facts{now: now}
	f.members.value.ObserveMembersResponse = view
	f.secrets.value = &secrets.Report{UsersEnabled: true}
	f.locks.value = lockFacts{holders: 1, waiters: 500}
	f.jobs.value.items = []recipes.Job{{
		Name: "report", Schedule: "daily", Next: now.Add(-jobMaxDelay),
		Runs: []recipes.JobRun{{Host: "web-1", Result: recipes.RunSucceeded}, {Host: "web-2", Result: recipes.RunFailed}},
	}}
	f.services.value.items = []services.Service{{
		Name: "scheduler", Leader: &recipes.Place{Lease: 1},
		Candidates: []services.Candidate{{Host: "web-1", IsReady: true, Lease: 1}, {Host: "web-2", IsReady: true, Lease: 2}},
	}}
	f.fleet.value = &overview.Overview{Groups: 1, Machines: 9, Down: 1, Waiting: 8, Rollouts: []overview.Rollout{{ID: "r1", State: "running"}}}
	return f
}

func (f *facts) member(n int) *coordv1.MemberView { return f.members.value.Members[n-1] }
func (f *facts) state(n int) *coordv1.MemberState { return f.member(n).State }

func (f *facts) each(change func(*coordv1.MemberState)) {
	for _, m := range f.members.value.Members {
		change(m.State)
	}
}

func (f *facts) silence(members ...int) {
	for _, n := range members {
		m := f.member(n)
		m.Answered, m.State, m.Error = false, nil, `connection error: desc = "transport: Error while dialing: connection refused"`
	}
}

func alarm(kind pb.AlarmType, id uint64) func(*facts) {
	return func(f *facts) {
		f.state(1).Alarms = append(f.state(1).Alarms, &pb.AlarmMember{Alarm: kind, MemberID: id})
	}
}

func finding(code Code) func(*facts) {
	return func(f *facts) {
		f.fleet.value.Problems = []report.Problem{{Code: code, Group: "web", Subject: "x", Advice: []report.Advice{{When: "now", Command: "mend x"}}}}
	}
}

// troubles has a change of the healthy facts for each code, and a text that its problem must have.
var troubles = []struct {
	code   Code
	change func(*facts)
	text   string
}{
	{Unreachable, func(f *facts) {
		f.members = factOf(memberView{}, error(&unreachableError{reasons: []string{"a: refused"}}))
	}, "a: refused"},
	{WaitsForCluster, func(f *facts) { f.members = factOf(memberView{}, error(&unreachableError{waits: "a: for n2"})) }, "a: for n2"},
	{NoQuorum, func(f *facts) { f.silence(2, 3) }, "systemctl start --no-block coordd  # on n2, n3"},
	{NoQuorum, func(f *facts) { f.silence(2, 3); f.state(1).Secret.Stranger = "10.0.0.2" }, "copy their secret file to n1"},
	{NoLeader, func(f *facts) { f.each(func(s *coordv1.MemberState) { s.Status.Leader = 0 }) }, "journalctl"},
	{OtherCluster, func(f *facts) { f.members.value.OtherClusters = []string{"at 10.0.0.9"} }, "at 10.0.0.9"},
	{MembersDiffer, alarm(pb.AlarmType_CORRUPT, 2), "--initial-cluster names the other members"},
	{MembersDiffer, corruptJoiner, "REBUILD_FROM_PEERS=true >> /etc/coordd/coordd.env  # on n2"},
	{MembersDiffer, alarm(pb.AlarmType_CORRUPT, 0), "snapshot save"},
	{MemberDown, func(f *facts) { f.silence(3) }, "Member n3 does not answer. connection refused "},
	{MemberNotStarted, func(f *facts) { f.silence(3); f.member(3).Name = "" }, "coordctl member remove 3"},
	{OtherCluster, func(f *facts) { f.state(1).ClaimedBy = []string{"https://n9"} }, "https://n9 counts it"},
	{OtherCluster, func(f *facts) { f.silence(3); f.member(3).SecondCluster = true }, "n3 serves a cluster of its own"},
	{DataFilesGone, func(f *facts) { f.state(2).MissingFiles = []string{"/data/db"} }, "/data/db"},
	{MembersDisconnected, func(f *facts) { f.state(2).Reaches = map[uint64]bool{3: false} }, "n2 does not reach n3"},
	{MembersDisconnected, func(f *facts) {
		f.each(func(s *coordv1.MemberState) { s.KnowsMirroredLocks = true })
		f.state(2).KnowsMirroredElections, f.state(2).Reaches = true, map[uint64]bool{3: false}
	}, "the release on n3 is too old"},
	{EndpointRefuses, func(f *facts) {
		f.failedEndpoints = []attempt[memberView]{{factOf(memberView{}, errRejected), &route{endpoint: "n9"}}}
	}, "n9 refuses"},
	{CertificateUnusable, func(f *facts) { f.state(2).CertificateError = "no such file" }, "no such file"},
	{EndpointsSilent, func(f *facts) {
		f.members.value.Members = f.members.value.Members[:1]
		f.failedEndpoints = []attempt[memberView]{{factOf(memberView{}, context.DeadlineExceeded), &route{endpoint: "n2"}}}
	}, "no answer from n2"},
	{CAExpires, func(f *facts) { f.state(2).CaExpiresSeconds = now.Add(time.Hour).Unix() }, "A CA of n2 expires in 1h"},
	{MemberStuck, func(f *facts) { f.state(2).Stuck = true }, "# on n2"},
	{MemberCutOff, func(f *facts) { f.state(2).Status.Leader = 0 }, "# on n2"},
	{MemberBehind, func(f *facts) { f.state(2).Status.RaftAppliedIndex = 3999 }, "5001 entries"},
	{MemberDown, func(f *facts) { f.silence(3); f.state(2).Secret.Stranger = "10.0.0.3" }, "copy the secret file of n2"},
	{ClientPortClosed, func(f *facts) { f.closedPorts = []closedPort{{"n3", "https://n3", syscall.ECONNREFUSED}} }, "https://n3: connection refused"},
	{TooFewVoters, func(f *facts) { f.member(3).IsLearner = true }, "coordctl member promote 3"},
	{TooFewVoters, func(f *facts) { f.members.value.Policy = &coordv1.VoterPolicy{Voters: 5} }, "it wants 5"},
	{MixedReleases, func(f *facts) { f.state(3).Version = "" }, "an earlier release on n3; v2 on n1, n2"},
	{Unprotected, func(f *facts) {
		f.each(func(s *coordv1.MemberState) { s.Secret = nil })
		f.state(2).Unprotected = []string{"Anyone can"}
	}, "Anyone can"},
	{SecretsDiffer, func(f *facts) { f.state(2).Secret.Fingerprints = []string{"aa", "bb"} }, "n2 has aa and bb"},
	{SecretsDiffer, func(f *facts) { f.state(2).Secret.Error = "it is empty" }, "n2 cannot use its file: it is empty"},
	{SecretMoveUnfinished, func(f *facts) { f.state(2).Secret = nil }, "no secret on n2"},
	{SecretMoveUnfinished, func(f *facts) { f.state(2).Secret.Switched = false }, "coordctl secret switch"},
	{SecretChangeUnfinished, func(f *facts) {
		f.each(func(s *coordv1.MemberState) { s.Secret.Fingerprints = []string{"aa", "bb"} })
	}, "sign with aa, and also trust bb"},
	{ClientNamesDiffer, func(f *facts) {
		f.state(1).Secret.ClientNames, f.state(1).Secret.CertifiedHosts = []string{"store"}, []string{"store"}
	}, "lacks store on n2, n3"},
	{CertificateExpires, func(f *facts) { f.state(2).Certificates[0].NotAfterSeconds-- }, "n2 expires in 6d23h"},
	{DisksFull, alarm(pb.AlarmType_NOSPACE, coordv1.DiskAlarmID), "Enlarge the volumes"},
	{StoreFull, fill(2e9, 2e9, 1e9), "compaction --physical 77"},
	{StoreFull, alarm(pb.AlarmType_NOSPACE, 2), "coordctl alarm disarm"},
	{DiskNearlyFull, func(f *facts) { f.state(2).Disk.Low = true }, "n2 is nearly full"},
	{DiskNearlyFull, func(f *facts) { f.state(2).Disk.RoomBytes = minDiskRoomBytes - 1 }, "n2 is nearly full"},
	{DiskNearlyFull, func(f *facts) { f.state(2).Disk.Full = true }, "n2 is full"},
	{DiskNearlyFull, func(f *facts) { f.state(2).Disk.NoRoomForSnapshot = true }, "n2 cannot catch up"},
	{StoreNearlyFull, func(f *facts) { f.state(2).Status.DbSize = 1.8e9 + 1 }, "defrag"},
	{DiskBelowQuota, func(f *facts) { f.state(2).Disk.FittingQuotaBytes = 1e9 }, "below 1000000000"},
	{LimitNearlyReached, func(f *facts) { f.state(2).LimitUsePercent++ }, "91 %"},
	{LimitNearlyReached, func(f *facts) {
		f.state(2).LimitUsePercent, f.limits = 100, []*coordv1.Folder{{Prefix: []byte("a/"), Keys: 5, MaxKeys: 5}, {Prefix: []byte("b/"), Keys: 1, MaxKeys: 5}}
	}, "coordctl limit --keys 10 a/"},
	{StoreFragmented, func(f *facts) { f.state(2).Status.DbSize++ }, "defrag"},
	{BackupOld, func(f *facts) { f.each(func(s *coordv1.MemberState) { s.Backup.TimeMillis-- }) }, "coordctl backup forget"},
	{LockBlocked, func(f *facts) { f.locks.value.blocked = []blockedLock{{"jobs", "jobs/a b"}} }, "coordctl get -- 'jobs/a b'"},
	{JobFailed, func(f *facts) { f.jobs.value.items[0].Runs[0].Result = recipes.RunLost }, "its run on web-2"},
	{JobOverdue, func(f *facts) { f.now = now.Add(time.Second); f.each(keepYoung) }, "coordctl jobs report"},
	{JobOverdue, func(f *facts) {
		f.jobs.value.items[0].Schedule, f.jobs.value.items[0].Next = "minutely", now.Add(-150*time.Second)
	}, "overdue by 2m30s"},
	{ServiceWithoutLeader, func(f *facts) { f.services.value.items[0].Leader = nil }, "service forget scheduler"},
	{ServiceWithoutLeader, func(f *facts) {
		key := recipes.DefaultElectionPrefix + "/scheduler/h/0123456789abcdef0123456789abcdef"
		f.services.value.items[0].Leader = nil
		f.services.value.items[0].Waiting = []recipes.Place{{Key: key, State: recipes.Waiting, Holder: recipes.Holder{Host: "web-1"}}}
	}, "web-1 is next, and waits for a client of etcd"},
	{ServiceWithoutStandby, func(f *facts) { f.services.value.items[0].Candidates[1].IsReady = false }, "restart lock-leader@scheduler  # on web-2"},
	{ServiceWithoutLeader, func(f *facts) { f.services.value.items[0].Candidates[0].Report.Failure = "no start" }, "web-1: no start"},
	{ServiceWithoutStandby, func(f *facts) {
		f.services.value.items[0].Candidates[1].IsReady = false
		f.services.value.items[0].Candidates[1].Report.IsMasked = true
	}, "systemctl unmask lock-leader@scheduler"},
	{ServiceCleanupFailed, func(f *facts) {
		f.services.value.items[0].Candidates[1].Report = services.Report{Unit: "cron.service", FailedCleanup: "busy"}
	}, "rm /run/lock-leader/cron.cleanup-failed"},
	{ServiceNotConfined, func(f *facts) {
		f.services.value.items[0].Candidates[0].Report.Hazard = "shared"
		f.services.value.items[0].Candidates[1].Report.Hazard = "shared"
	}, "web-2 while another machine leads"},
	{ServicePartFailed, func(f *facts) { f.services.value.items[0].Candidates[0].Report.FailedParts = "x is failed" }, "x is failed"},
	{ServiceSettingConflict, func(f *facts) { f.services.value.items[0].Candidates[0].Report.Conflict = "RootImage=" }, "RootImage="},
	{report.MachineFailed, finding(report.MachineFailed), "mend x  # now"},
	{report.MachineUnhealthy, finding(report.MachineUnhealthy), "x of group web"},
	{report.AgentsOutdated, finding(report.AgentsOutdated), "agents of group web"},
	{report.MachineStuck, finding(report.MachineStuck), "x of group web"},
	{report.MachineMissing, finding(report.MachineMissing), "x of group web"},
	{report.MachineSilent, finding(report.MachineSilent), "x of group web"},
	{report.SettingsInvalid, finding(report.SettingsInvalid), "x of group web"},
	{report.TriggerFails, finding(report.TriggerFails), "x of group web"},
	{report.RebootOverdue, finding(report.RebootOverdue), "14d"},
	{report.UpdateOverdue, finding(report.UpdateOverdue), "no update for more than 14d"},
	{report.UpdateExpired, finding(report.UpdateExpired), "group web, rollout x"},
	{report.RebootsPaused, finding(report.RebootsPaused), "group web"},
	{report.RecordDamaged, finding(report.RecordDamaged), "key x"},
	{report.MemberShared, finding(report.MemberShared), "mend x"},
	{report.ClaimWithoutAgent, loseAgent, "Member x is claimed"},
	{ClaimWithoutMember, func(f *facts) { f.claims.value = []slots.MemberClaim{claim("4", "x", slots.ClaimOperator)} }, "locksmithctl members forget 4/x"},
	{report.RolloutFailed, finding(report.RolloutFailed), "Rollout x"},
	{report.RolloutStuck, finding(report.RolloutStuck), "Rollout x"},
	{report.RolloutPaused, finding(report.RolloutPaused), "Rollout x"},
}

// keepYoung moves what else is at its threshold a second ahead.
func keepYoung(s *coordv1.MemberState) {
	s.Backup.TimeMillis += 1000
	s.Certificates[0].NotAfterSeconds++
}

func textOf(p Problem) string {
	return strings.Join(append([]string{p.Summary, p.Cause, p.Remedy}, p.Commands...), " ")
}

func stateOf(r *Report, area Area) State {
	return r.Areas[slices.IndexFunc(r.Areas, func(a AreaStatus) bool { return a.Area == area })].State
}

func TestHealthyClusterHasNoProblem(t *testing.T) {
	r := judge(healthy())
	if r.State != OK || len(r.Problems) > 0 {
		t.Errorf("the report is %+v", r)
	}
	if got, want := r.Areas[0].Summary, "3 of 3 voters answering, n1 leads, tolerates 1 failure"; got != want {
		t.Errorf("the members are %q, want %q", got, want)
	}
}

func TestEachTroubleIsOneProblem(t *testing.T) {
	tested := []Code{UsersOff} // it depends on what only a cluster can tell package secrets: see e2e/status
	for _, c := range troubles {
		f := healthy()
		c.change(f)
		r, kind := judge(f), kindOf(c.code)
		if len(r.Problems) != 1 || r.Problems[0].Code != c.code || !strings.Contains(textOf(r.Problems[0]), c.text) {
			t.Errorf("the problems are %+v, want only %s with %q", r.Problems, c.code, c.text)
			continue
		}
		if p := r.Problems[0]; p.Summary == "" || p.Cause == "" || p.Remedy == "" {
			t.Errorf("a text is missing: %+v", p)
		}
		if r.State != kind.Severity || stateOf(r, kind.Area) != kind.Severity {
			t.Errorf("%s: the state is %s, and that of its area %s; want %s", c.code, r.State, stateOf(r, kind.Area), kind.Severity)
		}
		tested = append(tested, c.code)
	}
	for _, kind := range Kinds() {
		if !slices.Contains(tested, kind.Code) {
			t.Errorf("no trouble leads to %s", kind.Code)
		}
	}
}

func TestPodHasNoSystemd(t *testing.T) {
	for _, c := range troubles {
		f := healthy()
		c.change(f)
		f.members.value.inPod = true

		for _, p := range judge(f).Problems {
			isOfUnit := p.Area == Services || strings.Contains(textOf(p), "lock-timer@") // which only a host can have reported
			if text := textOf(p); !isOfUnit && (strings.Contains(text, "systemctl") || strings.Contains(text, "journalctl")) {
				t.Errorf("%s: %s", c.code, text)
			}
		}
	}
}

func TestUnhealthyMemberIsNoSpare(t *testing.T) {
	for name, change := range map[string]func(*facts){
		"full disk":   func(f *facts) { f.state(3).Disk.Full = true },
		"corrupt":     alarm(pb.AlarmType_CORRUPT, 3),
		"files gone":  func(f *facts) { f.state(3).MissingFiles = []string{"db"} },
		"broken link": func(f *facts) { f.state(3).Reaches = map[uint64]bool{1: true, 2: false} },
	} {
		f := healthy()
		change(f)
		if got := judge(f).Areas[0].Summary; !strings.HasSuffix(got, "tolerates no failure") {
			t.Errorf("%s: the members are %q", name, got)
		}
	}
}

func TestSilentMemberIsNotSeen(t *testing.T) {
	f := healthy()
	f.silence(3)
	for r, i := judge(f), 1; i <= 3; i++ {
		if a := r.Areas[i]; a.State != Unknown || !strings.HasSuffix(a.Summary, "no answer from n3") {
			t.Errorf("the area is %+v", a)
		}
	}
}

func TestRunningJobMayOutlastItsPeriod(t *testing.T) {
	f := healthy()
	f.jobs.value.items = []recipes.Job{{Name: "sync", Schedule: "minutely", Next: now.Add(-10 * time.Minute), Runs: []recipes.JobRun{{Result: recipes.RunRunning}}}}
	if r := judge(f); r.State != OK {
		t.Errorf("the problems are %+v", r.Problems)
	}
}

func TestWhatCannotBeSeenIsUnknown(t *testing.T) {
	for name, c := range map[string]struct {
		change  func(*facts)
		unknown []Area
	}{
		"no rights":       {func(f *facts) { f.fleet.err = rpctypes.ErrPermissionDenied }, []Area{Machines, Rollouts}},
		"some rights":     {func(f *facts) { f.jobs.value.isPartial, f.locks.value = true, lockFacts{isPartial: true} }, []Area{Locks, Jobs}},
		"too slow":        {func(f *facts) { f.services.err, f.secrets.err = context.DeadlineExceeded, context.DeadlineExceeded }, []Area{Protection, Services}},
		"earlier release": {func(f *facts) { f.each(func(s *coordv1.MemberState) { s.Version, s.Disk = "", nil }) }, []Area{Releases, Space}},
		"etcd": {func(f *facts) {
			f.members.value.isEtcd = true
			f.each(func(s *coordv1.MemberState) { s.Disk, s.Backup, s.Secret = nil, nil, nil })
		}, []Area{Protection, Space, Backup}},
	} {
		f := healthy()
		c.change(f)
		r := judge(f)
		got := slices.DeleteFunc(Areas(), func(a Area) bool { return stateOf(r, a) != Unknown })
		if r.State != Unknown || !slices.Equal(got, c.unknown) {
			t.Errorf("%s: the state is %s, and unknown are %v; want %v", name, r.State, got, c.unknown)
		}
		if only := r.Only(Members); only.State != OK || len(only.Areas) != 1 {
			t.Errorf("%s: the members alone are %+v", name, only)
		}
	}
}

func TestWorstProblemComesFirst(t *testing.T) {
	f := healthy()
	f.silence(3)
	finding(report.MachineFailed)(f)
	if r := judge(f); r.State != Critical || len(r.Problems) != 2 || r.Problems[0].Code != report.MachineFailed {
		t.Errorf("the report is %+v", r)
	}
}

func TestOtherPeoplesTextStaysText(t *testing.T) {
	const name = "-x'; reboot\n\x1b[2J"
	f := healthy()
	f.jobs.value.items = []recipes.Job{{Name: name, Runs: []recipes.JobRun{{Host: strings.Repeat(name, 1000), Result: recipes.RunFailed}}}}
	p := judge(f).Problems[0]
	if text := textOf(p) + p.Subject; strings.ContainsFunc(text, unicode.IsControl) || len(p.Cause) > maxTextBytes {
		t.Errorf("the problem is %q", text)
	}
	if want := `coordctl jobs -- $'-x\047; reboot\012\033[2J'  #`; !strings.HasPrefix(p.Commands[0], want) {
		t.Errorf("the command is %s, want %s", p.Commands[0], want)
	}
}

func TestOneCauseIsOneProblem(t *testing.T) {
	f := healthy()
	explain := report.Advice{When: "first", Command: "explain"}
	f.fleet.value.Problems = []report.Problem{
		{Code: report.RolloutFailed, Subject: "r1", Root: "a", Advice: []report.Advice{explain, {When: "then", Command: "retry"}}},
		{Code: report.MachineFailed, Subject: "a", Root: "a", Advice: []report.Advice{explain}},
		{Code: report.MachineFailed, Subject: "b", Root: "b"},
	}
	r := judge(f)
	shown := r.Distinct()
	if len(shown) != 2 || len(r.Problems) != 3 {
		t.Fatalf("people see %d problems and programs %d, want 2 and 3", len(shown), len(r.Problems))
	}
	if p := shown[0]; len(p.Effects) != 1 || !slices.Equal(p.Commands, []string{"explain  # first", "retry  # then"}) {
		t.Errorf("the machine's problem does not tell of its rollout: %+v", p)
	}
	if alone := r.Only(Rollouts); alone.State != Critical || len(alone.Distinct()) != 1 {
		t.Errorf("the rollouts alone hide their problem: %+v", alone)
	}
}

func TestHeadlinesOfFindings(t *testing.T) {
	for _, c := range []struct {
		code                 Code
		subject, group, want string
	}{
		{report.MachineFailed, "a", "web", "Machine a of group web has failed."},
		{report.MachineFailed, "{group}", "web", "Machine {group} of group web has failed."},
		{report.RebootsPaused, "", "web", "No machine of group web reboots."},
		{report.RebootsPaused, "", "", "No machine of any group reboots."},
		{"without_a_row", "a", "web", "Machine a of group web is stuck."},
	} {
		f := healthy()
		f.fleet.value.Problems = []report.Problem{{Code: c.code, Subject: c.subject, Group: c.group}}
		if got := judge(f).Problems; len(got) != 1 || got[0].Summary != c.want {
			t.Errorf("%s: the problems are %+v, want one with the summary %q", c.code, got, c.want)
		}
	}
}

func TestSummaryNamesFullLimits(t *testing.T) {
	f := healthy()
	f.fleet.value.Full = []slots.Limit{{Group: "db", Max: 1, Taken: 1, WithoutSlot: 1}, {Max: 2, Taken: 2}}

	const want = "; 1 of 1 slots taken in group db (1 down without a slot), 2 of 2 slots taken in the cluster"
	if got := judge(f).Only(Machines).Areas[0].Summary; !strings.Contains(got, want) {
		t.Errorf("the summary is %q, want %q in it", got, want)
	}
}

func TestLostHostIsOneProblem(t *testing.T) {
	for member, want := range map[string]int{"n3": 1, "n2": 2, "": 2} {
		f := healthy()
		f.silence(3)
		f.fleet.value.Problems = []report.Problem{{Code: report.MachineMissing, Subject: "n3", Root: "a", Member: member}}
		if got := judge(f).Distinct(); len(got) != want {
			t.Errorf("the machine has run the member %q: the problems are %+v, want %d", member, got, want)
		}
	}
}
