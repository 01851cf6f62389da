package keysv2

import (
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
)

func (r keyRange) holds(key string) bool { return r.from <= key && key < r.to }

func TestNodeKeysAreTheirPaths(t *testing.T) {
	for _, p := range []string{"/a", "/a/b", "/a/b/c", "/-a/.b", "/ /!", "/é/_x", "/groups/a+b%2Fc/semaphore"} {
		if got, ok := nodePath(nodeKey(p)); !ok || got != p {
			t.Errorf("node %q has the key %q, which is read as %q, %v", p, nodeKey(p), got, ok)
		}
	}
	for _, key := range []string{Root, Root + "/", Root + "//", Root + "/a", Root + "-x//y", Root + "0//a", Root + "/a//b//c", Root + "//a/b", "/v2//a", Root + "//.."} {
		if p, ok := nodePath(key); ok {
			t.Errorf("the invalid key %q is read as node %q", key, p)
		}
	}
}

// TestRanges: a directory's children are one range, and all its descendants another, for any names.
func TestRanges(t *testing.T) {
	paths := []string{"/a", "/a-b", "/a.b", "/a0", "/ab", "/a/b", "/a/-", "/a/.x", "/a/b/c", "/a/-/c", "/a/b/c/d", "/b", "/b/a"}
	for _, dir := range append([]string{"/"}, paths...) {
		for _, p := range paths {
			rest, under := strings.CutPrefix(p, strings.TrimSuffix(dir, "/")+"/")
			under = under && p != dir
			if got := below(dir).holds(nodeKey(p)); got != under {
				t.Errorf("%s is in the range below %s: %v", p, dir, got)
			}
			if got := isUnder(p, dir); got != under {
				t.Errorf("isUnder(%q, %q) = %v", p, dir, got)
			}
			if got, want := directlyBelow(dir).holds(nodeKey(p)), under && !strings.Contains(rest, "/"); got != want {
				t.Errorf("%s is in the range directly below %s: %v", p, dir, got)
			}
		}
	}
}

func TestHidden(t *testing.T) {
	for _, c := range []struct {
		dir, path string
		want      bool
	}{
		{"/", "/_a", true}, {"/", "/a/_b/c", true}, {"/", "/a_/b", false}, {"/_a", "/_a/b", false}, {"/_a", "/_a/_b", true},
		{"/a", "/a/_b", true}, {"/a/_b", "/a/_b", false}, {"/a", "/ab/_c", false},
	} {
		if got := hiddenFrom(c.dir, c.path); got != c.want {
			t.Errorf("%s is hidden from %s: %v", c.path, c.dir, got)
		}
	}
}

func TestStoredNodesAreReadAgain(t *testing.T) {
	at := time.Date(2026, 11, 22, 1, 2, 3, 4, time.UTC)
	for _, s := range []stored{
		{}, {value: []byte("v")}, {value: []byte("#v2 dir\nv")}, {value: []byte("#v2")}, {value: []byte("#v2 created=5\n")},
		{created: 3, value: []byte("a\nb")}, {expires: at, value: []byte("\n")}, {dir: true}, {dir: true, created: 4, expires: at},
	} {
		got := decode(&mvccpb.KeyValue{Value: s.encode(), ModRevision: 9})
		created := s.created
		if created == 0 {
			created = 9
		}
		modified := int64(9)
		if s.dir {
			modified = created
		}
		if got.dir != s.dir || got.created != created || got.modified != modified || !got.expires.Equal(s.expires) || string(got.value) != string(s.value) {
			t.Errorf("%+v is read as %+v", s, got)
		}
	}
}

// TestOtherValues: a value that no v2 client wrote is returned unchanged.
func TestOtherValues(t *testing.T) {
	for _, value := range []string{"", "plain", "#v2", "#v2 dir", "#v2 unknown=1\nx", "#v2 created=x\ny", "#v2 expires=soon\nz", "\n", "#v22 dir\n"} {
		if s := decode(&mvccpb.KeyValue{Value: []byte(value), ModRevision: 1}); s.dir || string(s.value) != value {
			t.Errorf("%q is read as %+v", value, s)
		}
	}
}

func TestPatterns(t *testing.T) {
	for _, pattern := range []string{"/*", "/a", "/a/b", "/a/*", "/a/b/*", "/a*", "/a/b*", "/.*", "/a/.*"} {
		ranges := rangesOf(pattern)
		if got, ok := patternOf(ranges[0]); !ok || got != pattern {
			t.Errorf("%s is read as %s, %v", pattern, got, ok)
		}
		for _, p := range []string{"/a", "/ab", "/a/b", "/a/bc", "/a/b/c", "/a/bc/d", "/b", "/b/a"} {
			want := p == pattern
			if begin, many := strings.CutSuffix(pattern, "*"); many {
				want = strings.HasPrefix(p, begin)
			}
			if got := slices.ContainsFunc(ranges, func(r keyRange) bool { return r.holds(nodeKey(p)) }); got != want {
				t.Errorf("%s matches %s: %v", pattern, p, got)
			}
		}
	}
}

// TestPatternsOfARole: a pattern is granted if all its ranges are. Other permissions are not patterns.
func TestPatternsOfARole(t *testing.T) {
	given := patterns{Read: []string{"/a/b*", "/c/d/*", "/e"}, Write: []string{"/a/b*", "/c/d/*", "/f"}}
	var perms []*authpb.Permission
	grant := func(r keyRange, kind authpb.Permission_Type) {
		perms = append(perms, &authpb.Permission{PermType: kind, Key: []byte(r.from), RangeEnd: []byte(r.to)})
	}
	for _, pattern := range []string{"/a/b*", "/c/d/*"} {
		for _, r := range rangesOf(pattern) {
			grant(r, authpb.READWRITE)
		}
	}
	grant(rangesOf("/e")[0], authpb.READ)
	grant(rangesOf("/f")[0], authpb.WRITE)
	grant(rangesOf("/half*")[0], authpb.READ)
	grant(only("/c"), authpb.READWRITE)
	grant(keyRange{from: "other"}, authpb.READWRITE)
	if got := grantsOf(perms).patterns(); !slices.Equal(got.Read, given.Read) || !slices.Equal(got.Write, given.Write) {
		t.Errorf("%+v is read as %+v", given, got)
	}
}
