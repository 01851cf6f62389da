package slots

import (
	"errors"
	"fmt"
	"slices"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/reserved"
)

// Errors for errors.Is.
var (
	ErrRefused   = errors.New("no slot available")           // matches every [RefusedError]
	ErrFull      = errors.New("every slot is taken")         // matches a [RefusedError] of the kind [RefusedFull]
	ErrNotHeld   = errors.New("slot is not held")            // by the caller
	ErrNotQueued = errors.New("machine is not in the queue") // another client may have removed it
	ErrPhase     = errors.New("invalid phase change")        // the new phase cannot follow the recorded one
	ErrMax       = errors.New("limit is out of range")       // it must be from 0 to MaxSlots
	ErrName      = errors.New("invalid name")                // of a group or a machine

	ErrNotMissing = errors.New("machine is not missing") // so it cannot be forgotten
	ErrNotOnHold  = errors.New("machine is not on hold")
)

// DamagedError says that a value in the store cannot be read.
type DamagedError struct {
	Key   string `json:"key"`
	Group string `json:"group,omitempty"` // group of the key, if it has one
	ID    string `json:"id,omitempty"`    // machine id, if the key is a holder's
	Why   string `json:"why"`
	terms bool   // the key is a part of the terms of the group or of the cluster

	modified int64 // mod revision of the key
}

func (e *DamagedError) Error() string { return fmt.Sprintf("slots: decode %q: %s", e.Key, e.Why) }

// UnlessEnded returns err, or nil if it only says that the grant has ended.
func UnlessEnded(err error) error {
	if errors.Is(err, ErrNotHeld) {
		return nil
	}
	return err
}

// withNeededRole adds to the store's "permission denied" for some operations the role that the user needs. That is the operator's
// role if one of them writes a key that only operators may write. Package reserved says who may write which keys.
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

func isForOperators(e reserved.Entry) bool {
	return slices.Equal(e.Writers, []string{reserved.RoleOperator})
}
