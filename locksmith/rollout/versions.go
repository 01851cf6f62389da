package rollout

import (
	"cmp"
	"slices"
	"strconv"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// The machines of an update record their versions at the same time, so that later stages get what the canaries got.
// A machine records again for each attempt. If that machine is a canary, all pending machines must follow. If it is not,
// they keep the versions that the canaries have run.
//
// Each such event has a key, and Rollout.Retries counts those keys. Both the operator and the canary write the
// key of a retry, because a locksmithctl of an earlier release does not.
//
// A canary that records late may get newer versions than the later stages have recorded. Then it writes one more key.
// In the later stages, Rollout.Retries also counts the writes of that key.

func (s *Store) retries(id string) string { return s.reports(id) + "retries/" }

// IsCanary reports whether a machine is among the first to get the packages of an update.
func (r *Rollout) IsCanary(t *Target) bool { return r.Update && t.Stage == r.FirstStage }

// GoesFirst reports whether a machine is a canary for which a later stage waits.
func (r *Rollout) GoesFirst(t *Target) bool { return r.IsCanary(t) && t.Stage < r.LastStage }

// putRetry returns the write, if any, by which the pending machines follow the current attempt of a machine.
func (s *Store) putRetry(r *Rollout, t *Target) []clientv3.Op {
	if !r.IsCanary(t) || t.Attempt == 1 {
		return nil
	}
	return []clientv3.Op{clientv3.OpPut(s.retryKey(r.ID, t), "")}
}

// putSkip is putRetry for a skip. If a canary has failed and no other is done, the recorded versions have only failed.
// The repositories may have better ones by now.
func (s *Store) putSkip(v *View, m *Machine) []clientv3.Op {
	isDone := func(other Machine) bool { return v.IsCanary(&other.Target) && other.Progress.State == Done }
	hasFailed := m.Progress.State == Failed || m.Progress.HoldsBack
	if !v.IsCanary(&m.Target) || !hasFailed || slices.ContainsFunc(v.Targets, isDone) {
		return nil
	}
	return []clientv3.Op{clientv3.OpPut(s.retryKey(v.ID, &m.Target)+"-skipped", "")}
}

func (s *Store) retryKey(id string, t *Target) string {
	return s.retries(id) + t.path() + "/" + strconv.Itoa(t.Attempt)
}

// BeginsAt returns when the rollout becomes due.
func (r *Rollout) BeginsAt() time.Time { return cmp.Or(r.NotBefore, r.Started) }

// RecordedBy returns when the machines of an update have recorded their versions, unless something has delayed them.
func (r *Rollout) RecordedBy() time.Time {
	const refreshTime = time.Minute
	if r.IsLarge() {
		return r.BeginsAt().Add(NoticeTime + maxRecordTime + refreshTime)
	}
	return r.BeginsAt().Add(refreshTime)
}

func (s *Store) lateRecordKey(id string) string { return s.reports(id) + "late-record" }

// putLateRecord returns the write, if any, by which later stages follow a canary's late record. Once a canary is done,
// they keep the versions which that canary has run.
func (s *Store) putLateRecord(a *Assignment, p *Progress) []clientv3.Op {
	recorded := p.Preparation.RecordedLate
	if !a.Rollout.IsCanary(&a.Target) || recorded.IsZero() || recorded.Equal(a.Reported.Preparation.RecordedLate) {
		return nil
	}
	noCanaryIsDone := unchanged(s.triedKey(a.Rollout.ID, a.Target.Stage), 0)
	put := clientv3.OpPut(s.lateRecordKey(a.Rollout.ID), "")
	return []clientv3.Op{clientv3.OpTxn([]clientv3.Cmp{noCanaryIsDone}, []clientv3.Op{put}, nil)}
}

// readRetries returns the reads for retriesOf.
func (s *Store) readRetries(id string) []clientv3.Op {
	return []clientv3.Op{
		clientv3.OpGet(s.retries(id), clientv3.WithPrefix(), clientv3.WithCountOnly()),
		clientv3.OpGet(s.lateRecordKey(id)),
	}
}

// retriesOf returns Rollout.Retries for one machine. The answers to readRetries begin at the given index.
func retriesOf(r *Rollout, t *Target, resp *clientv3.TxnResponse, index int) int {
	count := resp.Responses[index].GetResponseRange().GetCount()
	if !r.IsCanary(t) {
		count += first(resp, index+1).GetVersion()
	}
	return int(count)
}
