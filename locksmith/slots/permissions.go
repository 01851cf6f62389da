package slots

import (
	"fmt"
	"slices"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/reserved"
)

// OperatorKeys returns the keys below a prefix that only operators write, and machines only read: all that begin with one of
// prefixes, in ascending order, and all that match pattern, in which * stands for a group.
func OperatorKeys(prefix string) (prefixes []string, pattern string) {
	for _, e := range reserved.Table(prefix) {
		switch {
		case !strings.HasPrefix(e.Keys, prefix+"/") || !isForOperators(e):
		case e.Match == reserved.Pattern:
			pattern = e.Keys
		default:
			prefixes = append(prefixes, e.Keys)
		}
	}
	return prefixes, pattern
}

func isForOperators(e reserved.Entry) bool {
	return slices.Equal(e.Writers, []string{reserved.RoleOperator})
}

// withNeededRole adds to the store's refusal of some operations which role permits them.
func withNeededRole(refusal error, prefix string, ops []clientv3.Op) error {
	table := reserved.Table(prefix)
	roles := reserved.RoleReboots + " or " + reserved.RoleOperator
	for _, op := range ops {
		if e, _ := reserved.Find(table, string(op.KeyBytes())); !op.IsGet() && isForOperators(e) {
			roles = reserved.RoleOperator
		}
	}
	if prefix != DefaultPrefix {
		roles += ", granted with --locksmith-prefix " + prefix
	}
	return fmt.Errorf("%w: the user needs the role %s", refusal, roles)
}
