package datatool

import (
	"github.com/coordd/coordd/coordd/internal/storage/restore"
)

// ErrOtherLogs says that members whose logs [Convert] has not compared may have acknowledged later entries.
var ErrOtherLogs = restore.ErrOtherLogs

// EtcdMember is the data directory of a stopped etcd member.
type EtcdMember struct {
	DataDir             string
	ClusterID, MemberID uint64
	Term, Index         uint64 // of the last entry in its log

	opened restore.EtcdMember
}

// OpenEtcd finds the end of the log of an etcd member, and keeps the member from starting until Close. It writes nothing.
func OpenEtcd(dir DataDir) (*EtcdMember, error) {
	m, err := restore.OpenEtcd(dir.layout())
	if err != nil {
		return nil, err
	}
	return &EtcdMember{DataDir: m.Data, ClusterID: m.Cluster, MemberID: m.ID, Term: m.Last.Term, Index: m.Last.Index, opened: m}, nil
}

// Close lets the member start again.
func (m *EtcdMember) Close() error { return m.opened.Close() }

// ConvertConfig configures [Convert].
type ConvertConfig struct {
	Members     []*EtcdMember // at least one, all of the same cluster
	To          string        // the directory to create
	Newest      bool          // no other member has a later log; otherwise Members must be a majority of the voters
	MaxLearners uint32        // etcd's --max-learners; 0: its default
}

// Source returns the data directory with the most up-to-date log, which [Convert] reads.
func (c *ConvertConfig) Source() string { return restore.Newest(c.opened()).Data }

func (c *ConvertConfig) opened() []restore.EtcdMember {
	opened := make([]restore.EtcdMember, len(c.Members))
	for i, m := range c.Members {
		opened[i] = m.opened
	}
	return opened
}

// Converted is the data directory of a member of the new cluster.
type Converted struct {
	DataDir  string
	Name     string
	MemberID uint64
	PeerURLs []string
}

// Convert creates the data directories of a coordd cluster with the members and the state of an etcd cluster. cfg.To
// appears only when all of them are durable. The files of etcd do not change.
func Convert(cfg ConvertConfig) ([]Converted, error) {
	made, err := restore.Convert(cfg.opened(), cfg.To, cfg.Newest, cfg.MaxLearners)
	if err != nil {
		return nil, err
	}
	members := make([]Converted, len(made))
	for i, m := range made {
		members[i] = Converted{DataDir: m.DataDir, Name: m.Name, MemberID: m.Id, PeerURLs: m.PeerUrls}
	}
	return members, nil
}
