package slots

import (
	"fmt"
	"slices"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/reserved"
)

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
