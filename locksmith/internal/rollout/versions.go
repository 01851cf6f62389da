package rollout

import (
	"slices"
	"strconv"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// The machines of an update record their versions at the same time, so that later stages get what the canaries got.
// A machine records again for each attempt. If that machine is a canary, all pending machines must follow. If it is not,
// they keep the versions that the canaries have run.
//
// Each such event has a key, and Rollout.Retries is the number of those keys. Both the operator and the canary write the
// key of a retry, because a locksmithctl of an earlier release does not.

func (s *Store) retries(id string) string { return s.reports(id) + "retries/" }

// IsCanary reports whether a machine is among the first to get the packages of an update.
func (r *Rollout) IsCanary(t *Target) bool { return r.Update && t.Stage == r.FirstStage }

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
