package keys

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/reserved"
	"github.com/coordd/coordd/recipes/fence"
)

// etcd's lock library, its lock service and etcdctl queue with the keys <name>/<lease in hexadecimal>. All attempts of one
// lease share that key there. Ours append the attempt, so each has a key of its own. Other programs accept that, because they
// look only at the prefix and the create revision.
//
// The key in one layout follows from the key in the other: <name>/<lease>-<attempt> belongs to the entry of that attempt,
// and <name>/<lease> to the entry of the LeaseAttempt.

// ReadSuffix ends the key of a reader in etcd's layout. Other readers do not wait for it.
const ReadSuffix = "-r"

// EtcdPath returns the path of a name in etcd's layout.
func EtcdPath(name string) string { return name + "/" }

// IsEtcdPath tells a result of EtcdPath from one of Path, which never ends in a slash.
func IsEtcdPath(path string) bool { return strings.HasSuffix(path, "/") }

// LeaseAttempt returns the attempt of a lease that has only one. It begins with 16 zeros, unlike a result of NewAttempt.
func LeaseAttempt(lease clientv3.LeaseID) string {
	return fmt.Sprintf("%0*x", AttemptDigits, int64(lease))
}

// EtcdKey returns the key of an attempt below an EtcdPath.
func EtcdKey(path string, lease clientv3.LeaseID, attempt string, mode fence.Mode) string {
	key := path + strconv.FormatInt(int64(lease), 16)
	if attempt != LeaseAttempt(lease) {
		key += "-" + attempt
	}
	if mode == fence.Shared {
		key += ReadSuffix
	}
	return key
}

// SplitEtcd splits an EtcdKey. attempt is "" in the keys of etcd's own programs.
func SplitEtcd(key string) (name string, lease clientv3.LeaseID, attempt string, ok bool) {
	slash := strings.LastIndexByte(key, '/')
	if slash < 0 {
		return "", 0, "", false
	}

	digits, attempt, _ := strings.Cut(strings.TrimSuffix(key[slash+1:], ReadSuffix), "-")
	id, err := strconv.ParseInt(digits, 16, 64)
	return key[:slash], clientv3.LeaseID(id), attempt, err == nil && strconv.FormatInt(id, 16) == digits
}

// IsEtcdKey reports whether a key is an EtcdKey of this lease.
func IsEtcdKey(key string, lease clientv3.LeaseID) bool {
	_, named, attempt, ok := SplitEtcd(key)
	if !ok || lease == clientv3.NoLease {
		return false
	}
	return named == lease && (attempt == "" || IsAttempt(attempt))
}

// EntryOfMirror returns the key of the lock's entry that kv would be the mirror of. It reports false if kv cannot be one.
func EntryOfMirror(kv *mvccpb.KeyValue) (string, bool) {
	name, _, attempt, ok := SplitEtcd(string(kv.Key))
	if !ok || !IsAttempt(attempt) || len(kv.Value) > 0 {
		return "", false
	}
	path, err := Path(reserved.Locks, name)
	if err != nil {
		return "", false
	}

	if strings.HasSuffix(string(kv.Key), ReadSuffix) {
		return path + ReadersDir + attempt, true
	}
	return path + WritersDir + attempt, true
}

// leaderPrefix begins the last part of a leader key.
const leaderPrefix = "leader-"

// Leader returns the key with which an attempt of the election at a Path excludes the leaders of etcd's library. It is not
// named after its lease, so it is no contender.
func Leader(path, attempt string) string { return EtcdPath(Name(path)) + leaderPrefix + attempt }

// IsLeader reports whether a key has the form of a leader key of the name.
func IsLeader(name, key string) bool {
	attempt, ok := strings.CutPrefix(key, EtcdPath(name)+leaderPrefix)
	return ok && IsAttempt(attempt)
}

// LeasesIn returns the leases after which a key below path may be named. Most libraries for etcd write the lease in
// hexadecimal, and some in decimal. A lease whose ID the client has chosen can be negative.
func LeasesIn(path, key string) (leases []int64) {
	digits := strings.TrimSuffix(strings.TrimPrefix(key, path), ReadSuffix)
	if dash := strings.LastIndexByte(digits, '-'); dash > 0 && IsAttempt(digits[dash+1:]) {
		digits = digits[:dash]
	}
	for _, base := range []int{16, 10} {
		if lease, err := strconv.ParseInt(digits, base, 64); err == nil {
			leases = append(leases, lease)
		}
	}
	return leases
}

// IsContender reports whether a key below an EtcdPath is named after its own lease. kv must have been read with its value.
//
// etcd's own library waits for every key below <name>/. But programs also name a lock after the data that it protects. So
// a lock or an election in both layouts waits there only for contenders.
func IsContender(path string, kv *mvccpb.KeyValue) bool {
	return kv.Lease != 0 && slices.Contains(LeasesIn(path, string(kv.Key)), kv.Lease)
}

// EtcdQueue is the keys below an EtcdPath that a lock waits for.
type EtcdQueue struct {
	Path      string
	Own       PrefixQueue // what the lock waits for in our own layout; "" if it has no key there
	SkipsData bool        // it waits only for contenders
}

// Contains reports whether a key is in the queue.
func (q EtcdQueue) Contains(kv *mvccpb.KeyValue) bool {
	if !q.Covers(string(kv.Key)) {
		return false
	}
	return !q.SkipsData || IsContender(q.Path, kv)
}

// Covers reports whether a key can be in the queue, by its name.
func (q EtcdQueue) Covers(key string) bool {
	rest, isBelow := strings.CutPrefix(key, q.Path)
	if !isBelow || strings.Contains(rest, "/") { // the lock "tree" does not wait for "tree/leaf"
		return false
	}

	bothRead := strings.HasSuffix(string(q.Own), WritersDir) && strings.Contains(rest, ReadSuffix)
	return !bothRead
}
