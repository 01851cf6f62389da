package kvcore

import (
	"bytes"
	"iter"

	"github.com/coordd/coordd/kvcore/internal/index"
	"github.com/coordd/coordd/proto/coordpb"
)

// Folder is a key prefix and its usage.
type Folder struct {
	Prefix []byte
	index.Usage
	Limit *coordpb.Limit // of this prefix; nil: none. Do not modify it
}

// maxFolders bounds the result of Usage.
const maxFolders = 10_000

// Usage returns what the keys with a prefix take now, and then the same for the folders below it, down to depth levels.
// A folder is what the keys up to their next slash have in common. The time does not depend on the number of keys, but on
// the number of folders: some microseconds each. more says that there were too many folders for one answer.
func (s *Store) Usage(prefix []byte, depth int) (folders []Folder, more bool) {
	v := s.view.Load()
	var add func(prefix []byte, depth int)
	add = func(prefix []byte, depth int) {
		folders = append(folders, v.folder(prefix))
		if depth == 0 {
			return
		}
		for folder := range v.foldersIn(prefix) {
			if more = len(folders) >= maxFolders; more {
				return
			}
			add(folder, depth-1)
		}
	}
	add(prefix, depth)
	return folders, more
}

// TotalUsage returns what all keys take now.
func (s *Store) TotalUsage() index.Usage { return s.view.Load().index.Usage(PrefixRange(nil)) }

// BusiestPrefix returns the folder with the most history, or nil if keys outside of folders have more. It then goes deeper
// for as long as one folder has most of the history of its parent.
func (s *Store) BusiestPrefix() []byte {
	const maxDepth = 8
	var busiest []byte
	for range maxDepth {
		folders, more := s.Usage(busiest, 1)
		parent, loose := folders[0], folders[0].History
		var largest Folder
		for _, f := range folders[1:] {
			loose -= f.History
			if f.History > largest.History {
				largest = f
			}
		}

		rival := parent.History / 2
		if busiest == nil && more {
			rival = 0 // loose includes the folders that are not listed
		} else if busiest == nil {
			rival = loose
		}
		if largest.History <= rival {
			break
		}
		busiest = largest.Prefix
	}
	return busiest
}

// TombstoneBytes returns at most what the deletion of all keys adds to the store file. It takes constant time.
func (s *Store) TombstoneBytes() int64 { return s.view.Load().index.TombstoneBytes() }

func (v *view) folder(prefix []byte) Folder {
	f := Folder{Prefix: prefix, Usage: v.index.Usage(PrefixRange(prefix))}
	if i, found := v.limits.find(prefix); found {
		f.Limit = v.limits.all[i]
	}
	return f
}

// Limited returns what the keys take whose prefix has a limit, for all such prefixes that begin with prefix.
func (s *Store) Limited(prefix []byte) (folders []Folder) {
	v := s.view.Load()
	for _, l := range v.limits.all {
		if bytes.HasPrefix(l.Prefix, prefix) {
			folders = append(folders, v.folder(l.Prefix))
		}
	}
	return folders
}

// foldersIn yields the folders directly below prefix. A slash right after prefix does not end a folder: "/a/b" is in "/a/",
// not in "/".
func (v *view) foldersIn(prefix []byte) iter.Seq[[]byte] {
	slashes := bytes.Count(prefix, []byte{'/'})
	below, slashed, above := prefix, appended(prefix, '/'), appended(prefix, '/'+1)
	_, end := PrefixRange(prefix)
	return func(yield func([]byte) bool) {
		for _, part := range [...]struct {
			from, to []byte
			slashes  int // that keys outside of folders have
		}{{below, slashed, slashes}, {slashed, above, slashes + 1}, {above, end, slashes}} {
			for key := v.index.NextDeep(part.from, part.to, part.slashes); key != nil; {
				folder := key[:len(prefix)+2+bytes.IndexByte(key[len(prefix)+1:], '/')]
				if !yield(bytes.Clone(folder)) {
					return
				}
				key = v.index.NextDeep(appended(folder[:len(folder)-1], '/'+1), part.to, part.slashes)
			}
		}
	}
}

func appended(prefix []byte, c byte) []byte { return append(bytes.Clone(prefix), c) }

// PrefixRange returns the range of all keys that begin with a prefix.
func PrefixRange(prefix []byte) (key, end []byte) {
	for i := len(prefix) - 1; i >= 0; i-- {
		if prefix[i] < 0xff {
			return prefix, appended(prefix[:i], prefix[i]+1)
		}
	}
	if len(prefix) == 0 {
		prefix = []byte{0}
	}
	return prefix, []byte(unbounded)
}
