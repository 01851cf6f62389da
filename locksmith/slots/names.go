package slots

import (
	"context"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/input"
)

// This file catches mistyped group names, and finds out from the keys which groups exist. Constants such as entries and agents name
// parts of the key space (snapshot.go). In each part, the next element of a key is the escaped name of a group.

// CheckName looks for signs that the name or the prefix of the group is not the one that was meant: it has a comment, quotes
// or a variable, or the name differs from that of another group only in case or dashes. Such a group has slots of its own,
// so more machines would go down than its operator expects.
//
// CheckName returns the sign as a warning. Unless the store knows the group, by a machine, a policy or its history, it also
// returns [ErrName]. Call it before the first write to the group.
func (g *Group) CheckName(ctx context.Context) (warning string, err error) {
	t := g.begin(ctx, "check the name of the group")
	doubt, err := g.doubtName(t)
	if doubt == "" || err != nil {
		return "", err
	}

	isKnown, err := g.hasKeys(t, entries, agents, queues, holders, histories, termsOfGroups)
	if err != nil {
		return "", err
	}
	warning = doubt + "; it is a separate group, with slots of its own"
	if isKnown {
		return warning, nil
	}
	return warning, fmt.Errorf("%w: %s; it would be a new group, with slots of its own. If that is meant, create it with locksmithctl set-max",
		ErrName, doubt)
}

// doubtName returns why the name may be wrong, or "".
func (g *Group) doubtName(t *operation) (string, error) {
	if err := input.CheckName(g.group); err != nil {
		return "group " + err.Error(), nil
	}
	if err := input.CheckLiteral(g.prefix); err != nil {
		return "prefix " + err.Error(), nil
	}
	names, _, err := t.listGroups(maxGroupsCompared, entries, agents, holders, termsOfGroups)
	if storeerr.Is(err, rpctypes.ErrPermissionDenied) { // a user who may read only this group cannot compare names
		return "", nil
	}
	if other := input.Similar(g.group, names); other != "" {
		return fmt.Sprintf("group %q looks like the group %q", g.group, other), nil
	}
	return "", err
}

// maxGroupsCompared limits the requests of doubtName.
const maxGroupsCompared = 200

// listGroups returns the groups that have keys in some parts of the key space. A fleet has few groups and many machines, so it
// makes one request for each group. isAll is false if there are more than limit, or if a key names no valid group.
func (t *operation) listGroups(limit int, parts ...string) (names []string, isAll bool, err error) {
	isAll = true
	for after, visited := "", 0; visited <= limit; visited++ {
		// Find the first key of each part after the groups that are known.
		var firsts []clientv3.Op
		for _, part := range parts {
			end := clientv3.GetPrefixRangeEnd(t.prefix + part)
			firsts = append(firsts, clientv3.OpGet(t.prefix+part+after, clientv3.WithRange(end), clientv3.WithLimit(1), clientv3.WithKeysOnly()))
		}
		found, _, err := t.read(firsts...)
		if err != nil {
			return nil, false, err
		}

		// The smallest group name among those keys is the next group. The next round begins after all its keys.
		var folders []string
		for i, answer := range found {
			if kv := first(answer); kv != nil {
				escaped, _, _ := strings.Cut(string(kv.Key[len(t.prefix+parts[i]):]), "/")
				folders = append(folders, escaped+"/")
			}
		}
		if len(folders) == 0 {
			return names, isAll, nil
		}

		next := slices.Min(folders)
		if name, isValid := groupIn([]byte(next), ""); isValid {
			names = append(names, name)
		} else {
			isAll = false
		}
		after = clientv3.GetPrefixRangeEnd(next)
	}
	return names, false, nil
}

// groupIn returns the name that follows a prefix in a key, and whether a group can have it.
func groupIn(key []byte, prefix string) (name string, ok bool) {
	escaped, _, _ := strings.Cut(strings.TrimPrefix(string(key), prefix), "/")
	name, err := url.QueryUnescape(escaped)
	return name, err == nil && checkName("group", name) == nil
}
