package keys

import (
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

// The directories of locks, semaphores, elections and queues. An attempt follows each of them.
const (
	QueueDir   = "/q/"           // all entries of a lock, or the waiters of another recipe
	WritersDir = QueueDir + "w/" // of a lock
	ReadersDir = QueueDir + "r/" // of a lock, with the position that the writer of an RWMutex keeps as a reader
	HoldersDir = "/h/"           // of a semaphore, an election or a queue

	// TombstonesDir has the attempts that have ended while a request of theirs may still be on its way.
	TombstonesDir = "/x/"
	// NotesDir has the requests to release that could not get their holder's lease. It sorts between HoldersDir and
	// QueueDir, so one range covers all three.
	NotesDir = "/n/"
)

// These follow the key of an entry.
const (
	AboutSuffix = "/m" // the EntryValue of a candidate, whose own value is what it proclaims
	AskSuffix   = "/a" // the Holder who asks for the release
	OfferSuffix = "/o" // a leadership that waits for its successor to take it
	DelaySuffix = "/d" // has the lease of the lock delay
)

// The record of the job that runs under a lock.
const (
	Ran        = "/ran"              // the scheduled time for which the job last ran
	Begun      = Ran + "/begun"      // the time of a run that has begun
	Unfinished = Ran + "/unfinished" // exists until the run in Begun counts

	// Earlier releases leave these keys alone: their lists omit what begins with Ran, and they delete only what is below it.
	History   = Ran + "-history"   // the schedule and the last scheduled runs
	Extra     = Ran + "-extra"     // runs by hand, and refusals
	Cancelled = Ran + "-cancelled" // the due time of the run that was last cancelled
)

// The keys of a semaphore.
const (
	// Limit has a decimal number, which may begin with LimitReopened.
	Limit = "/limit"
	// Grants changes with every grant, so that no two grants rely on the same read of the holders. Its value lists
	// the slots that were taken then, and perhaps some free ones. Earlier releases put "", which lists nothing.
	Grants = "/grants"
)

// LimitReopened is the sign before a limit that a caller has begun to raise. It does not change the number.
const LimitReopened = "+"

// The keys of a queue.
const (
	// ItemsDir has the items. They are numbered as they arrive, so their keys have their order.
	ItemsDir = "/items/"
	// ClaimsDir has <item>/<claim> for each claimed item. Each claim has its own name, so removing a claim that is gone
	// never removes another consumer's.
	ClaimsDir = "/claims/"
	Last      = "/last" // the number of the newest item
)

// The keys that each machine has below the election of a systemd service.
const (
	EnrolledDir = "/service/c/" // its record, without a lease
	ReadyDir    = "/service/r/" // empty, with its lease, while it leads or would lead at once
)

// Parse splits the key of an entry, or a key below it. For the latter, suffix is not empty.
func Parse(key string) (path, dir, attempt, suffix string, ok bool) {
	for _, dir := range []string{WritersDir, ReadersDir, HoldersDir, QueueDir} {
		at := strings.LastIndex(key, dir)
		if at < 0 {
			continue
		}

		rest := key[at+len(dir):]
		if len(rest) >= AttemptDigits && IsAttempt(rest[:AttemptDigits]) {
			return key[:at], dir, rest[:AttemptDigits], rest[AttemptDigits:], true
		}
	}
	return "", "", "", "", false
}

// Split splits the key of an entry. It reports false for the keys below one.
func Split(key string) (path, dir, attempt string, ok bool) {
	path, dir, attempt, suffix, ok := Parse(key)
	return path, dir, attempt, ok && suffix == ""
}

// IsEntry reports whether Split accepts a key.
func IsEntry(key string) bool {
	_, _, _, ok := Split(key)
	return ok
}

// AttemptOf returns the attempt in a key that ends with one.
func AttemptOf(key string) string { return lastPart(key) }

// Tombstone returns the key that keeps an attempt from beginning again.
func Tombstone(path, attempt string) string { return path + TombstonesDir + attempt }

// Note returns the key in NotesDir for the entry with this key.
func Note(key string) string {
	path, _, attempt, _ := Split(key)
	return path + NotesDir + attempt
}

// PrefixQueue is a queue of all keys with a prefix.
type PrefixQueue string

// LockQueue returns the keys that an entry in a directory of a lock waits for: a writer waits for all, a reader for writers.
func LockQueue(path, dir string) PrefixQueue {
	if dir == ReadersDir {
		return PrefixQueue(path + WritersDir)
	}
	return PrefixQueue(path + QueueDir)
}

// LockQueueOf is LockQueue for the key of a lock's entry. For any other key it returns "".
func LockQueueOf(key string) PrefixQueue {
	path, dir, _, ok := Split(key)
	if !ok || !IsLockDir(dir) {
		return ""
	}
	return LockQueue(path, dir)
}

// IsLockDir reports whether a directory of entries is a lock's.
func IsLockDir(dir string) bool { return dir == WritersDir || dir == ReadersDir }

// Contains reports whether a key is in the queue.
func (q PrefixQueue) Contains(kv *mvccpb.KeyValue) bool {
	return strings.HasPrefix(string(kv.Key), string(q))
}
