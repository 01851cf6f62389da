package rollout

import (
	"context"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes"
)

// A machine must not install a newer version of a package than its canaries have run. Its canaries are the machines of earlier
// stages with its platform, which is a release of a distribution on an architecture. Each stage and platform has two lists,
// with a name, a space and a version on each line. Both only grow:
//
//   - The machines that are done add what they run. Machines that are alike write nothing.
//   - Later machines add the newer versions that they wait for.

// maxListSize keeps a list below the size of a request, in bytes.
const maxListSize = 1 << 20

func (s *Store) stageVersions(id string, stage int) string {
	return fmt.Sprintf("%sversions/%02d/", s.reports(id), stage)
}

func (s *Store) versionsKey(id string, stage int, platform string) string {
	return s.stageVersions(id, stage) + url.QueryEscape(platform)
}

func (s *Store) wantedKey(id string, stage int, platform string) string {
	return fmt.Sprintf("%swanted/%02d/%s", s.reports(id), stage, url.QueryEscape(platform))
}

// AddVersions adds the packages of a healthy machine to the versions of its stage.
func (in *Inbox) AddVersions(ctx context.Context, a *Assignment, platform string, installed []string) error {
	return in.addLines(ctx, a, in.store.versionsKey(a.Rollout.ID, a.Target.Stage, platform), installed)
}

// Want asks the machines of an earlier stage to update again as soon as they can get one of these versions.
func (in *Inbox) Want(ctx context.Context, a *Assignment, stage int, platform string, versions []string) error {
	return in.addLines(ctx, a, in.store.wantedKey(a.Rollout.ID, stage, platform), versions)
}

// addLines adds lines to the sorted set in a key of a rollout, unless the set would exceed maxListSize.
func (in *Inbox) addLines(ctx context.Context, a *Assignment, key string, added []string) error {
	s := in.store
	for {
		resp, err := s.read(ctx, clientv3.OpGet(key), clientv3.OpGet(s.recordKey(&a.Rollout), clientv3.WithKeysOnly()))
		if err != nil || first(resp, 1) == nil { // the key must not outlast the rollout
			return err
		}

		known := linesOf(resp, 0)
		all := slices.Compact(slices.Sorted(slices.Values(slices.Concat(known, added))))
		text := strings.Join(all, "\n")
		if len(all) == len(known) || len(text) > maxListSize {
			return nil
		}

		conditions := []clientv3.Cmp{unchanged(key, first(resp, 0).GetModRevision()), exists(s.recordKey(&a.Rollout))}
		if ok, err := s.commit(ctx, conditions, clientv3.OpPut(key, text)); ok || err != nil {
			return err
		}
	}
}

// linesOf returns the lines of the key that one read of a transaction has found.
func linesOf(resp *clientv3.TxnResponse, i int) []string {
	return strings.FieldsFunc(string(first(resp, i).GetValue()), func(r rune) bool { return r == '\n' })
}

// Versions is what the first stages of a rollout run on one platform.
type Versions struct {
	ByStage [][]string
	Stamp   int64 // changes whenever they do
}

// Versions returns what the stages before a given stage run.
func (in *Inbox) Versions(ctx context.Context, a *Assignment, before int, platform string) (Versions, error) {
	return in.readVersions(ctx, a, before, platform)
}

// VersionsStamp returns only the Stamp of [Inbox.Versions], which takes a few bytes instead of thousands of lines.
func (in *Inbox) VersionsStamp(ctx context.Context, a *Assignment, before int, platform string) (int64, error) {
	v, err := in.readVersions(ctx, a, before, platform, clientv3.WithKeysOnly())
	return v.Stamp, err
}

func (in *Inbox) readVersions(ctx context.Context, a *Assignment, before int, platform string, options ...clientv3.OpOption) (Versions, error) {
	var reads []clientv3.Op
	for stage := range before {
		reads = append(reads, clientv3.OpGet(in.store.versionsKey(a.Rollout.ID, stage, platform), options...))
	}
	resp, err := in.store.read(ctx, reads...)
	if err != nil {
		return Versions{}, err
	}

	var v Versions
	for stage := range before {
		v.ByStage = append(v.ByStage, linesOf(resp, stage))
		v.Stamp += first(resp, stage).GetModRevision()
	}
	return v, nil
}

// Rest is what a machine that is done needs to know about the rest of its rollout.
type Rest struct {
	IsActive bool     // see [Rollout.IsActive]
	Wanted   []string // the versions that later stages have asked of the machine's stage: see [Inbox.Want]
}

// Rest reads the rest of a rollout, linearizably and in one small request.
func (in *Inbox) Rest(ctx context.Context, a *Assignment, platform string, now time.Time) (Rest, error) {
	s, id := in.store, a.Rollout.ID
	resp, err := s.read(ctx, clientv3.OpGet(recipes.EpochKey), clientv3.OpGet(s.recordKey(&a.Rollout)), s.firstPending(id),
		clientv3.OpGet(s.wantedKey(id, a.Target.Stage, platform)))
	if err != nil {
		return Rest{}, err
	}

	r := s.decodeRecord(first(resp, 1), epochOf(resp))
	if r == nil {
		return Rest{}, nil
	}
	r.Pending = int(resp.Responses[2].GetResponseRange().GetCount())
	return Rest{IsActive: r.IsActive(now), Wanted: linesOf(resp, 3)}, nil
}

// dropVersions returns the write, if any, that goes with the skip of a machine. A stage in which no machine is done has nobody
// who could update again, so later stages must not wait for that.
func (s *Store) dropVersions(v *View, m *Machine) []clientv3.Op {
	isDone := func(other Machine) bool { return other.Stage == m.Stage && other.Progress.State == Done }
	if !v.Update || slices.ContainsFunc(v.Targets, isDone) {
		return nil
	}
	return []clientv3.Op{clientv3.OpDelete(s.stageVersions(v.ID, m.Stage), clientv3.WithPrefix())}
}
