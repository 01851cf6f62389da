package recipes

import (
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// A lock or an election has its keys in our own layout, below /coordd/, in etcd's layout, below <name>/, or in both. In both, the
// key that its hold shows is the entry's key, and the other one is its mirror.
//
// The files layout*.go decide which keys an entry has, and what each of them means. The files entry*.go, which create, watch
// and remove entries, only ask for those keys: which are vital, which is the tombstone, and which is in our own layout.

// layout is what differs between the two layouts in which an entry can have its key.
type layout interface {
	// name returns the name that a caller has given for a path.
	name(path string) string
	// checkSession returns why a session cannot have entries here, or nil.
	checkSession(s *Session) error

	// ownKey returns the key of e in our own layout, below which others ask for its release, or "" if it has none.
	ownKey(e *entry) string
	// tombstone returns the key that stops a late creation of e, or "" if there can be none.
	tombstone(e *entry) string

	// ifNew appends the further conditions of a creation of e, and appendReads the reads that tell which has failed.
	ifNew(e *entry, conditions []clientv3.Cmp) []clientv3.Cmp
	appendReads(e *entry, reads []clientv3.Op) []clientv3.Op
	// recognize returns the error of a creation that has changed nothing, or nil. found is e's key, if that exists.
	recognize(e *entry, found *mvccpb.KeyValue, answers []*pb.ResponseOp) error

	// deleteKey returns the deletion of an entry's key, and of all that belongs below it.
	deleteKey(key string, opts ...clientv3.OpOption) clientv3.Op
	// leftovers returns the prefixes that e must still delete after another client has deleted its key.
	leftovers(e *entry) []string
}

func (o *object) layout() layout {
	if o.inEtcdLayout() {
		return etcdLayout{}
	}
	return ownLayout{}
}

// inEtcdLayout is for the calls that etcd's layout does not support.
func (o *object) inEtcdLayout() bool { return keys.IsEtcdPath(o.path) }

// ownLayout has a directory of its own for each name. So it has room for tombstones, and for keys below an entry.
type ownLayout struct{}

func (ownLayout) name(path string) string       { return keys.Name(path) }
func (ownLayout) checkSession(s *Session) error { return s.epoch.denied }
func (ownLayout) ownKey(e *entry) string        { return e.key }
func (ownLayout) tombstone(e *entry) string     { return keys.Tombstone(e.path, e.attempt()) }

func (l ownLayout) ifNew(e *entry, conditions []clientv3.Cmp) []clientv3.Cmp {
	return append(conditions, txn.Absent(l.tombstone(e)), e.session.epoch.Unchanged())
}

func (l ownLayout) appendReads(e *entry, reads []clientv3.Op) []clientv3.Op {
	return append(reads, clientv3.OpGet(l.tombstone(e), clientv3.WithKeysOnly()), clientv3.OpGet(EpochKey))
}

func (ownLayout) recognize(e *entry, found *mvccpb.KeyValue, answers []*pb.ResponseOp) error {
	tombstone, epoch := txn.First(answers), txn.First(answers[1:])
	if err := e.session.sameEpoch(epoch); err != nil {
		return err
	}

	switch {
	case found == nil && tombstone != nil:
		return e.lost()
	case found != nil && found.Lease != int64(e.session.lease):
		e.unanswered = 0 // do not remove the other session's key
		return ErrAttemptTaken
	}
	return nil
}

func (ownLayout) deleteKey(key string, opts ...clientv3.OpOption) clientv3.Op {
	return txn.DeletePrefix(key, opts...)
}

func (ownLayout) leftovers(e *entry) []string { return append(slices.Clip(e.relatedKeys), e.key+"/") }

// etcdLayout is a queue of all keys below <name>/. Any further key there would be a waiter, so it has no tombstones. Its users
// need no permission for the epoch.
type etcdLayout struct{}

func (etcdLayout) name(path string) string     { return strings.TrimSuffix(path, "/") }
func (etcdLayout) checkSession(*Session) error { return nil }
func (etcdLayout) ownKey(e *entry) string      { return e.mirror }
func (etcdLayout) tombstone(*entry) string     { return "" }

func (etcdLayout) ifNew(e *entry, conditions []clientv3.Cmp) []clientv3.Cmp {
	if e.mirror == "" {
		return conditions
	}
	return append(conditions, txn.Absent(e.mirror))
}

func (etcdLayout) appendReads(e *entry, reads []clientv3.Op) []clientv3.Op {
	if e.mirror == "" {
		return reads
	}
	return append(reads, clientv3.OpGet(e.mirror, clientv3.WithKeysOnly()))
}

func (etcdLayout) recognize(e *entry, found *mvccpb.KeyValue, answers []*pb.ResponseOp) error {
	if found != nil && txn.First(answers) == nil { // a program that knows only etcd's layout has put the key
		e.mirror, e.relatedKeys = "", nil
	}
	return nil
}

// deleteKey deletes no prefix, because the keys of other attempts may begin with this one.
func (etcdLayout) deleteKey(key string, opts ...clientv3.OpOption) clientv3.Op {
	return clientv3.OpDelete(key, opts...)
}

func (etcdLayout) leftovers(e *entry) []string {
	if e.session.kind.hasOneAttempt() { // the next acquisition of the lease may have the same keys by now
		return nil
	}
	return e.relatedKeys
}

// entryKeys are the keys of an entry.
type entryKeys struct {
	key         string
	mirror      string   // its key in the other layout, or ""
	relatedKeys []string // removed with key: the mirror, and other keys that the attempt has or may get

	// outlivesMirror says that the entry's value has the field mirrored: see keys.EntryValue. It is unchanged once the
	// entry has a revision.
	outlivesMirror bool
}

// alsoRemove adds a key that is removed with the entry. Call it only before other goroutines use the entry.
func (k *entryKeys) alsoRemove(key string) {
	if !slices.Contains(k.relatedKeys, key) {
		k.relatedKeys = append(k.relatedKeys, key)
	}
}

// vitalKeys returns the keys whose deletion ends the entry.
func (k *entryKeys) vitalKeys() []string {
	if k.mirror == "" || k.outlivesMirror {
		return []string{k.key}
	}
	return []string{k.key, k.mirror}
}

// hasSecondKey reports whether the entry has a key in each layout.
func (k *entryKeys) hasSecondKey() bool { return k.mirror != "" }

// takeValue continues the entry with the value that an earlier creation has stored.
func (e *entry) takeValue(value string) {
	e.value = value
	e.outlivesMirror = e.hasSecondKey() && keys.ParseEntryValue(value).Mirrored
}

func (e *entry) ownKey() string    { return e.layout().ownKey(e) }
func (e *entry) tombstone() string { return e.layout().tombstone(e) }
