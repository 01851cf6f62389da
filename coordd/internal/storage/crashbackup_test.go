package storage

import (
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/coordd/coordd/coordd/internal/storage/backup"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/proto/coordv1"
)

// crashBackup is the continuous backup of the small member in TestCrashStates.
type crashBackup struct {
	recorder *backup.Recorder
	feed     *backup.Feed
}

func backupIn(data string) backup.Dir { return backup.OSDir(filepath.Join(data, "backup")) }

// backUp performs the operations of the backup that belong to an index: logs, a later base, and a pruning. Before the
// first log, the member's log has a gap.
func (w *workload) backUp(index uint64) (err error) {
	b, dir := &w.saving, backupIn(w.layout.Data)
	switch {
	case index == 2:
		if b.recorder, err = dir.Record(slog.New(slog.DiscardHandler)); err != nil {
			return err
		}
		b.feed = w.feed(b.recorder)
		return b.feed.Start(b.recorder.Request())
	case index == 81:
		base := b.recorder.ForBase()
		return w.feed(base).Start(base.Request())
	case index == 141:
		_, err := dir.Prune(time.Now(), time.Second)
		return err
	case index == 4 || index%10 == 5:
		return b.feed.EndFile(nil)
	}
	return nil
}

func (w *workload) feed(to *backup.Recorder) *backup.Feed {
	return &backup.Feed{
		Cluster: crashIdentity.Cluster, Store: w.member.Store, Entries: w.log.entries,
		Snapshot: func() (kvcore.Snapshot, error) {
			if _, err := w.member.Store.Flush(); err != nil {
				return kvcore.Snapshot{}, err
			}
			return w.member.Store.Snapshot()
		},
		Send: func(m *coordv1.FollowResponse) error {
			if err := to.Add(m); err != nil || m.GetEnd() == nil {
				return err
			}
			return w.mark("saved %d", m.GetEnd().GetIndex())
		},
	}
}

// entries returns entries as a leader writes them, except entry 3.
func (l *crashLog) entries(after, upTo uint64) (all []*raftpb.Entry, ok bool) {
	for index := after + 1; index <= upTo; index++ {
		command, err := coordpb.EncodeCommand(l.commands[index])
		if err != nil {
			panic(err)
		}
		data := append(coordpb.AppendHeader(nil, 1, index, timeAt(index)), command...)
		all = append(all, &raftpb.Entry{Index: &index, Term: new(termAt(index)), Data: data})
	}
	return all, after >= 3
}

// checkBackup restores the newest state, if the backup was at work.
func (j *checker) checkBackup(data string, m moment) error {
	dir, saved := backupIn(data), m.saved
	if ranges, _ := dir.List(); !m.saving || saved == 0 && len(ranges) == 0 {
		return nil
	}
	store, done, err := dir.Restore(backup.PointInTime{}, backup.BoltAt(filepath.Join(data, "restored")))
	if err != nil {
		return err
	}
	index, _ := store.Applied()
	got, err := logical(store)
	if index < saved || got != j.logical[index] {
		err = fmt.Errorf("entry %d was saved; the backup has at entry %d\n%s\nand the twin has\n%s", saved, index, got, j.logical[index])
	}
	return errors.Join(append(done.Avoided, err, store.Close())...)
}
