package keysv2

import (
	"path"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/authpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// patterns are the paths that a role may read and write: complete ones, or prefixes that end
// in "*".
type patterns struct {
	Read  []string `json:"read"`
	Write []string `json:"write"`
}

func (p patterns) all() []string { return slices.Concat(p.Read, p.Write) }

// A pattern is stored as v3 permissions for ranges that belong to no other pattern.

// rangesOf returns the key ranges of the nodes that match a pattern.
func rangesOf(pattern string) []keyRange {
	begin, many := strings.CutSuffix(pattern, "*")
	if !many {
		key := nodeKey(path.Clean(begin))
		return []keyRange{{key, key + "\x00"}}
	}
	dir, name := path.Split(begin)
	if name == "" {
		return []keyRange{below(path.Clean(dir))}
	}
	return []keyRange{prefix(Root + dir + "/" + name), prefix(Root + dir + name)}
}

func prefix(p string) keyRange { return keyRange{p, clientv3.GetPrefixRangeEnd(p)} }

// patternOf returns the pattern whose first range is r.
func patternOf(r keyRange) (pattern string, ok bool) {
	begin := strings.Replace(strings.TrimPrefix(r.from, Root), "//", "/", 1)
	for _, pattern := range []string{begin, begin + "*"} {
		if !isInvalid(pattern) && rangesOf(pattern)[0] == r {
			return pattern, true
		}
	}
	return "", false
}

// access is the access that a v3 permission allows.
type access struct{ read, write bool }

var permissionTypes = map[access]authpb.Permission_Type{
	{read: true}:              authpb.READ,
	{write: true}:             authpb.WRITE,
	{read: true, write: true}: authpb.READWRITE,
}

// grants are a role's permissions under Root.
type grants map[keyRange]access

func grantsOf(perms []*authpb.Permission) grants {
	g := grants{}
	for _, p := range perms {
		if strings.HasPrefix(string(p.Key), Root) {
			g[keyRange{string(p.Key), string(p.RangeEnd)}] = access{read: p.PermType != authpb.WRITE, write: p.PermType != authpb.READ}
		}
	}
	return g
}

// of returns the access that all ranges of a pattern have.
func (g grants) of(pattern string) access {
	all := access{true, true}
	for _, r := range rangesOf(pattern) {
		all = access{all.read && g[r].read, all.write && g[r].write}
	}
	return all
}

// patterns returns the granted patterns: null in JSON if there are none, as for a new role of
// etcd. Other permissions were granted by an operator through v3.
func (g grants) patterns() patterns {
	p := patterns{[]string{}, []string{}}
	for r := range g {
		pattern, ok := patternOf(r)
		if ok && g.of(pattern).read {
			p.Read = append(p.Read, pattern)
		}
		if ok && g.of(pattern).write {
			p.Write = append(p.Write, pattern)
		}
	}
	if len(p.all()) == 0 {
		return patterns{}
	}
	slices.Sort(p.Read)
	slices.Sort(p.Write)
	return p
}

// outdated returns the keys that only earlier releases may have granted: Root and the
// directories above the patterns. Those releases made each write as the user. A role with
// the permission for Root is from such a release.
func (g grants) outdated() []keyRange {
	root := keyRange{from: Root}
	if _, ok := g[root]; !ok {
		return nil
	}
	found := []keyRange{root}
	for _, pattern := range g.patterns().all() {
		for _, dir := range pathsTo(path.Dir(strings.TrimSuffix(pattern, "*") + "x")) {
			found = append(found, only(dir))
		}
	}
	return found
}
