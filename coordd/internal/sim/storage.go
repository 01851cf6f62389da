package sim

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strings"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/coordd/internal/storage/datadir"
	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/coordd/internal/storage/snap"
	"github.com/coordd/coordd/coordd/internal/storage/wal"
	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/proto/coordpb"
)

const walDir, snapDir = "wal", "snap"

// open opens the disk like a starting member, and starts the node. It panics with failed.
func (m *machine) open() {
	m.snaps = must.Get(snap.Open(m.disk, snapDir))
	if m.world.fleet != nil {
		m.takeRole()
	}
	var recovered *wal.Recovered
	var store *kvcore.Store
	if m.observing != nil {
		store = must.Get(m.installer().OpenCopy(m.world.oracle.members(), m.world.config.node.Logger))
	} else {
		recovered = m.openLog()
		store = must.Get(m.installer().OpenStore(recovered.Snapshot))
	}
	must.Succeed(m.snaps.Clean())
	m.store = &observed{Store: store, machine: m}
	c := m.world.config.node
	c.ID, c.Observer, c.Log, c.Recovered, c.StateMachine = m.id, m.observing != nil, m.log, recovered, m.store
	c.Transport, c.Now, c.InstallSnapshot, c.Fatal = link{m}, m.now, m.install, func(err error) { m.failure = err }
	m.node = must.Get(raftnode.StartStepped(c))
}

// openLog opens the log of a member. For a new member, it first creates the store and then the log.
func (m *machine) openLog() *wal.Recovered {
	options := m.world.config.log
	if !must.Get(wal.Exists(m.disk, walDir)) {
		members, first := m.world.founders(), datadir.Beginning
		if m.joins {
			members, first = m.world.oracle.members(), wal.Position{}
		}
		must.Succeed(m.installer().Create(members, first))
		must.Succeed(datadir.CreateLog(m.disk, walDir, datadir.Identity{Cluster: 1, Member: m.id}, first, options))
	}
	log, recovered, err := options.Open(m.disk, walDir)
	must.Succeed(err)
	m.id, m.log, m.logID = must.Get(datadir.DecodeIdentity(recovered.Metadata)).Member, log, recovered.ID
	return recovered
}

// founders returns the first members of the cluster.
func (w *world) founders() (members []*coordpb.Member) {
	for id := range uint64(w.config.members) {
		members = append(members, memberOf(id+1, false))
	}
	return members
}

func memberOf(id uint64, learner bool) *coordpb.Member {
	return &coordpb.Member{Id: id, Name: fmt.Sprintf("m%d", id), PeerUrls: []string{fmt.Sprintf("http://m%d:2380", id)}, IsLearner: learner}
}

// record returns what the cluster knows of this machine if it is a member.
func (m *machine) record() *coordpb.Member {
	r := memberOf(m.site, false)
	r.Id, r.Name = m.id, r.Name+strings.Repeat("'", m.renames)
	return r
}

// Stores are in memory, but behave like files: commits are durable, and the file itself can
// be renamed and lost. So each store has a file on the simulated disk. The initial content
// of the file identifies the store: a unique number, or the data received from another
// member.

func (m *machine) createStore() (content string, err error) {
	f, err := m.disk.Create(m.snaps.Store())
	if err != nil {
		return "", err
	}
	content = fmt.Sprintf("store %d", m.random.Uint64())
	_, err = f.WriteAt([]byte(content), 0)
	return content, errors.Join(err, f.Sync(), m.disk.SyncDir(snapDir), f.Close())
}

// openStore opens the store that belongs to the file, and creates both if there is none.
func (m *machine) openStore(string) (backend.Backend, error) {
	var content string
	err := m.snaps.Read(m.snaps.Store(), func(file io.ReadSeeker) error {
		b, err := io.ReadAll(file)
		content = string(b)
		return err
	})
	if errors.Is(err, fs.ErrNotExist) {
		content, err = m.createStore()
	}
	if err != nil {
		return nil, err
	}
	switch {
	case m.stores[content] != nil:
	case strings.HasPrefix(content, "store "):
		m.stores[content] = backend.NewMemory()
	default:
		m.stores[content], err = backend.RestoreMemory(strings.NewReader(content))
	}
	return faultyBackend{m.stores[content], m}, err
}

// faultyBackend is a store whose commits can fail like the disk. Commits of a flush also take
// time. A failed commit may or may not have been written.
type faultyBackend struct {
	backend.Backend
	machine *machine
}

func (b faultyBackend) Commit(batch *backend.Batch) error {
	b.pause()
	err := b.machine.damage.strike(disk.Op{Kind: disk.Sync, Name: snapDir + "/db"})
	if err == nil || b.machine.random.IntN(2) == 0 {
		err = errors.Join(err, b.Backend.Commit(batch))
	}
	if err != nil {
		return err
	}
	b.pause()
	return nil
}

// pause makes a flush wait for the disk. The process may end during the pause.
func (b faultyBackend) pause() {
	if m := b.machine; m.flushing != nil {
		m.flushing.sleep(m.diskDelay(m.world.config.commitDelay / 2))
	}
}

// Close does nothing, because the machine may open the store again after a crash.
func (b faultyBackend) Close() error { return nil }

func (m *machine) installer() snap.Installer {
	return snap.Installer{Snaps: m.snaps, Options: m.world.config.store, Open: m.openStore, Records: m.observing != nil}
}

// install replaces the store's content with a received snapshot. It first waits for a running flush, as the store does,
// but in simulated time: see fallible.pause.
func (m *machine) install(meta *raftpb.SnapshotMetadata) error {
	p := snap.PositionOf(meta)
	m.awaitFlush(m.applier)
	m.world.note("install", m.id, p.Index)
	return m.installer().Install(m.store.Store, p)
}

// observed is a member's state machine. It reports applied entries to the world.
type observed struct {
	*kvcore.Store
	machine *machine
	full    bool // reports a large unflushed size until the next flush
}

func (o *observed) Apply(index, term uint64, reqs []proto.Message) []kvcore.Result {
	results := o.Store.Apply(index, term, reqs)
	o.machine.world.oracle.applied(o.machine, index, term, reqs, results)
	return results
}

func (o *observed) ApplyMembership(index, term uint64, req proto.Message, cs *raftpb.ConfState) proto.Message {
	response := o.Store.ApplyMembership(index, term, req, cs)
	o.machine.world.oracle.applied(o.machine, index, term, []proto.Message{req}, []kvcore.Result{{Response: response}})
	return response
}

// Unflushed sometimes reports a large size, so that the member waits for an unnecessary
// flush. It stops doing so when all faults have ended.
func (o *observed) Unflushed() int {
	bytes, w := o.Store.Unflushed(), o.machine.world
	if bytes > 0 && w.config.pretendUnflushed && !w.healed && o.machine.random.IntN(20) == 0 {
		o.full = true
	}
	if o.full {
		return 1 << 30
	}
	return bytes
}

func (o *observed) Flush() (index uint64, err error) {
	index, err = o.Store.Flush()
	o.full = false
	if err == nil {
		o.machine.durable = index
	}
	return index, err
}
