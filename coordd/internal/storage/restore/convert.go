package restore

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/coordd/internal/storage/datadir"
	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/coordd/internal/storage/etcdlog"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/proto/coordpb"
)

var (
	// ErrOtherLogs says that members whose logs were not compared may have acknowledged later
	// entries.
	ErrOtherLogs = errors.New("restore: the logs of too few members were compared")
	// ErrCorruptAlarm says that an alarm CORRUPT is active for the data.
	ErrCorruptAlarm = errors.New("restore: an alarm CORRUPT says that this data may be wrong")
)

// EtcdMember is the directory of a stopped etcd member.
type EtcdMember struct {
	datadir.Layout
	io.Closer   // lets the member start again
	Cluster, ID uint64
	Last        etcdlog.Position // last entry of its log
}

// OpenEtcd finds the last log entry of an etcd member, and prevents the member from starting until the result is closed.
// It writes nothing. It fails with [datadir.ErrRunning] if the member runs, and with [etcdlog.ErrNotWhole] if the log is not
// whole.
func OpenEtcd(dir datadir.Layout) (m EtcdMember, err error) {
	if err := dir.RefuseEtcd(); err == nil {
		return m, fmt.Errorf("restore: there is no log of etcd in %s: %s", dir.Log(), adviseEtcdDir(dir))
	} else if !errors.Is(err, datadir.ErrEtcd) {
		return m, err
	}
	lock, err := dir.LockEtcd()
	if err != nil {
		return m, fmt.Errorf("%s: %w", dir.Data, err)
	}
	log, err := readLog(dir, math.MaxUint64)
	if err != nil {
		return m, errors.Join(err, lock.Close())
	}
	return EtcdMember{Layout: dir, Closer: lock, Cluster: log.ClusterID, ID: log.MemberID, Last: log.Last}, nil
}

// adviseEtcdDir says what to give instead of a directory without a log. Debian keeps the data in a subdirectory of /var/lib/etcd.
func adviseEtcdDir(dir datadir.Layout) string {
	for _, nested := range dir.Nested() {
		if errors.Is(datadir.Layout{Data: nested}.RefuseEtcd(), datadir.ErrEtcd) {
			return "etcd has data in " + nested + ", so give that directory"
		}
	}
	return "give the --data-dir of an etcd member, and its --wal-dir if it has one"
}

// readLog reads the log of an etcd member. If the log is not whole, the error says what to
// do.
func readLog(dir datadir.Layout, behind uint64) (*etcdlog.Log, error) {
	log, err := etcdlog.Read(disk.Dir(dir.Log()), behind)
	if err == nil && behind != math.MaxUint64 && behind > log.Last.Index {
		err = fmt.Errorf("%w: it ends at entry %d, but the store has applied entry %d", etcdlog.ErrNotWhole, log.Last.Index, behind)
	}
	if errors.Is(err, etcdlog.ErrNotWhole) {
		return nil, fmt.Errorf("%s: %w. Start etcd on it to repair an interrupted write, stop it with SIGTERM, and convert again. If etcd does not start, convert another member's directory, or restore a backup with 'coordctl snapshot restore'", dir.Data, err)
	}
	return log, err
}

// Newest returns the member with the most up-to-date log, by the rule of Raft's leader
// election. If a majority was compared, that log has all acknowledged entries.
func Newest(members []EtcdMember) EtcdMember {
	return slices.MaxFunc(members, func(a, b EtcdMember) int {
		return cmp.Or(cmp.Compare(a.Last.Term, b.Last.Term), cmp.Compare(a.Last.Index, b.Last.Index))
	})
}

// storeName is a file beside the members' directories. All members get their stores from
// it.
const storeName = "store.db"

// Converted is the data directory of a new member of coordd.
type Converted struct {
	*coordpb.Member
	DataDir string
}

// Convert creates the directory to, with the data directories of all members of a new
// cluster. It reads the members found, which must be of one cluster, and changes nothing there. The
// new cluster has the members of the old one, and the state after the newest log. to must
// not exist; it appears only when everything is durable.
//
// found must have a majority of the voters, unless newest says that no other member has a
// later log. maxLearners is etcd's flag --max-learners; 0 means 1, its default. Convert fails with
// [ErrOtherLogs], [ErrCorruptAlarm], [etcdlog.ErrNotWhole] or [backend.ErrDamaged].
func Convert(found []EtcdMember, to string, newest bool, maxLearners uint32) (made []Converted, err error) {
	to = filepath.Clean(to)
	building := to + ".converting"
	if _, err := os.Lstat(to); err == nil {
		return nil, fmt.Errorf("restore: %s exists: name a directory that is still to be made", to)
	}
	if err := os.MkdirAll(filepath.Dir(building), 0o700); err != nil {
		return nil, fmt.Errorf("restore: %w", err)
	}
	if err := os.Mkdir(building, 0o700); errors.Is(err, os.ErrExist) {
		return nil, fmt.Errorf("restore: another conversion runs, or was interrupted: in that case remove %s", building)
	} else if err != nil {
		return nil, fmt.Errorf("restore: %w", err)
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, os.RemoveAll(building))
		}
	}()
	fsys, store := disk.OS(), filepath.Join(building, storeName)
	members, err := convertStore(Newest(found), store, maxLearners)
	if err == nil {
		err = checkCompared(found, member.ConfState(members).Voters, newest)
	}
	if err != nil {
		return nil, err
	}
	// The cluster's id is random: members from two conversions may have different data, and
	// different ids make them refuse each other.
	cluster := member.ClusterID([]uint64{found[0].Cluster, rand.Uint64()})
	for i, m := range members {
		name := directoryName(m, members)
		id := datadir.Identity{Cluster: cluster, Member: m.Id}
		err := create(datadir.Layout{Data: filepath.Join(building, name)}, func(own string) (datadir.Identity, error) {
			if i < len(members)-1 {
				return id, copyStore(store, own, true)
			}
			return id, fsys.Rename(store, own)
		})
		if err != nil {
			return nil, err
		}
		made = append(made, Converted{m, filepath.Join(to, name)})
	}
	if err := fsys.SyncDir(building); err != nil {
		return nil, fmt.Errorf("restore: sync %s: %w", building, err)
	}
	return made, publish(building, to)
}

// convertStore creates the first store of a new cluster, from an etcd member's store and
// the entries that only its log has. It returns the members.
func convertStore(from EtcdMember, to string, maxLearners uint32) (members []*coordpb.Member, err error) {
	if err := copyStore(from.Store(), to, true); err != nil {
		return nil, err
	}
	b, err := backend.AdoptBolt(to)
	if err != nil {
		return nil, fmt.Errorf("restore: the store of etcd in %s cannot be read: %w", from.Data, err)
	}
	release, options := kvcore.ReleaseOf(b), kvcore.Defaults()
	options.IgnoreAlarms = true // the replayer follows etcd's
	store, err := kvcore.Open(b, options)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("restore: the store of etcd in %s: %w", from.Data, err), b.Close())
	}
	defer func() { err = errors.Join(err, store.Close()) }()
	applied, _ := store.Applied()
	log, err := readLog(from.Layout, applied)
	if err != nil {
		return nil, err
	}
	replayer := newReplayer(store, release, max(maxLearners, 1))
	for _, e := range log.Entries {
		if err := replayer.apply(e); err != nil {
			return nil, fmt.Errorf("%s: %w. Start etcd on it once more and stop it with SIGTERM: then its store has that too", from.Data, err)
		}
	}
	if err := liftCorrupt(store, from); err != nil {
		return nil, err
	}
	if _, err := store.Flush(); err != nil {
		return nil, err
	}
	members = membersOf(store)
	return members, kvcore.Rebase(b, originOf(members))
}

// liftCorrupt disarms the alarms CORRUPT of other members, because these data replace theirs. It
// fails if the alarm is for the member itself.
func liftCorrupt(store *kvcore.Store, from EtcdMember) error {
	if store.Corrupt(from.ID) {
		return fmt.Errorf("%w: %s. Convert the directory of a member without the alarm, or repair etcd first", ErrCorruptAlarm, from.Data)
	}
	var lift []proto.Message
	for _, a := range store.Alarms() {
		if a.Alarm == pb.AlarmType_CORRUPT {
			lift = append(lift, &pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE, MemberID: a.MemberID, Alarm: a.Alarm})
		}
	}
	index, term := store.Applied()
	store.Apply(index+1, term, lift)
	return nil
}

// checkCompared fails unless found has a majority of the voters, or newest says that this is not needed.
func checkCompared(found []EtcdMember, voters []uint64, newest bool) error {
	compared := 0
	for _, id := range voters {
		if slices.ContainsFunc(found, func(m EtcdMember) bool { return m.ID == id }) {
			compared++
		}
	}
	switch {
	case len(voters) == 0:
		return fmt.Errorf("restore: %s knows no member that votes: convert another member's directory", Newest(found).Data)
	case 2*compared <= len(voters) && !newest:
		return fmt.Errorf("%w: %d of %d, and another may hold later writes", ErrOtherLogs, compared, len(voters))
	}
	return nil
}

// directoryName returns a member's name, or its id if the name is not usable for its
// directory.
func directoryName(m *coordpb.Member, members []*coordpb.Member) string {
	shared := slices.ContainsFunc(members, func(o *coordpb.Member) bool { return o.Name == m.Name && o.Id != m.Id })
	if shared || m.Name == storeName || m.Name != filepath.Base(m.Name) || !filepath.IsLocal(m.Name) || m.Name == "." {
		return strconv.FormatUint(m.Id, 16)
	}
	return m.Name
}
