package kvcore

import (
	"fmt"
	"maps"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

// Validate checks a request without the state of the store. It rejects empty keys,
// options that exclude each other, unknown sort options, and transactions that change a
// key twice or have more than maxTxnOps operations. The longest of a transaction's three
// lists counts; a nested transaction may use what its parents leave of the limit.
// Requests of other types are valid.
func Validate(req proto.Message, maxTxnOps int) error {
	err := validateOp(req, maxTxnOps)
	if t, ok := req.(*pb.TxnRequest); ok && err == nil {
		if err = checkDuplicates(t.Success); err == nil {
			err = checkDuplicates(t.Failure)
		}
	}
	return err
}

// checkDuplicates returns ErrDuplicateKey if a branch puts a key that it also changes otherwise.
func checkDuplicates(ops []*pb.RequestOp) error {
	mayPut := func(op *pb.RequestOp) bool { return op.GetRequestPut() != nil || op.GetRequestTxn() != nil }
	if !slices.ContainsFunc(ops, mayPut) {
		return nil
	}
	_, err := writeSetOf(ops)
	return err
}

// validateOp is Validate without the check for keys that a transaction changes twice.
func validateOp(req proto.Message, maxOps int) error {
	switch r := req.(type) {
	case *pb.RangeRequest:
		if len(r.GetKey()) == 0 {
			return ErrEmptyKey
		}
		if pb.RangeRequest_SortOrder_name[int32(r.SortOrder)] == "" || pb.RangeRequest_SortTarget_name[int32(r.SortTarget)] == "" {
			return ErrInvalidSort
		}
	case *pb.PutRequest:
		switch {
		case len(r.GetKey()) == 0:
			return ErrEmptyKey
		case r.IgnoreValue && len(r.Value) != 0:
			return ErrValueProvided
		case r.IgnoreLease && r.Lease != 0:
			return ErrLeaseProvided
		}
	case *pb.DeleteRangeRequest:
		return checkDelete(r)
	case *pb.TxnRequest:
		return validateTxn(r, maxOps)
	}
	return nil
}

func validateTxn(r *pb.TxnRequest, maxOps int) error {
	if r == nil {
		return ErrMalformed
	}
	n := max(len(r.Compare), len(r.Success), len(r.Failure))
	if n > maxOps {
		return ErrTooManyOps
	}
	for _, c := range r.Compare {
		if len(c.GetKey()) == 0 {
			return ErrEmptyKey
		}
	}
	for _, ops := range [...][]*pb.RequestOp{r.Success, r.Failure} {
		for _, op := range ops {
			req := requestOf(op)
			if req == nil { // etcd returns this error for an empty operation
				return fmt.Errorf("%w: empty operation", ErrKeyNotFound)
			}
			if err := validateOp(req, maxOps-n); err != nil {
				return err
			}
		}
	}
	return nil
}

// writeSet has the keys that a branch and its nested transactions put and delete.
type writeSet struct {
	puts    map[string]bool
	deletes []*pb.DeleteRangeRequest
	deleted *interval[struct{}] // ranges of deletes that have an upper bound
}

func (c *writeSet) addDelete(d *pb.DeleteRangeRequest) {
	c.deletes = append(c.deletes, d)
	end := string(d.RangeEnd)
	if end == "" {
		end = string(d.Key) + "\x00"
	}
	// Like etcd, ignore the overlap with a deletion without an upper bound: clients may
	// put keys in the same transaction.
	if end != unbounded {
		c.deleted = c.deleted.with(string(d.Key), end, uint64(len(c.deletes)), struct{}{})
	}
}

// writeSetOf collects the changes of a list of operations. It returns ErrDuplicateKey if a
// key is put and another operation also changes it. Two branches of a nested transaction
// may put the same key, since only one is executed. Deleting a key twice is allowed.
func writeSetOf(ops []*pb.RequestOp) (*writeSet, error) {
	all := &writeSet{puts: map[string]bool{}}
	for _, op := range ops {
		if d := op.GetRequestDeleteRange(); d != nil {
			all.addDelete(d)
		}
	}
	for _, op := range ops {
		if t := op.GetRequestTxn(); t != nil {
			if err := all.addNested(t); err != nil {
				return nil, err
			}
		}
	}
	for _, op := range ops {
		if put := op.GetRequestPut(); put != nil {
			key := string(put.Key)
			if all.changes(key) {
				return nil, ErrDuplicateKey
			}
			all.puts[key] = true
		}
	}
	return all, nil
}

func (c *writeSet) changes(key string) (found bool) {
	c.deleted.stab([]byte(key), func(struct{}) { found = true })
	return found || c.puts[key]
}

func (c *writeSet) addNested(t *pb.TxnRequest) error {
	nested, err := writeSetOf(t.Success)
	if err != nil {
		return err
	}
	failure, err := writeSetOf(t.Failure)
	if err != nil {
		return err
	}
	nested.join(failure)
	for key := range nested.puts {
		if c.changes(key) {
			return ErrDuplicateKey
		}
	}
	c.join(nested)
	return nil
}

// join adds the changes of o, which must not be used afterwards. It copies the smaller
// set into the larger one, because transactions may nest deeply.
func (c *writeSet) join(o *writeSet) {
	if len(c.puts) < len(o.puts) {
		c.puts, o.puts = o.puts, c.puts
	}
	maps.Copy(c.puts, o.puts)
	if len(c.deletes) < len(o.deletes) {
		c.deletes, o.deletes = o.deletes, c.deletes
		c.deleted, o.deleted = o.deleted, c.deleted
	}
	for _, d := range o.deletes {
		c.addDelete(d)
	}
}
