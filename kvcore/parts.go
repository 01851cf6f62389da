package kvcore

import (
	"fmt"

	"github.com/coordd/coordd/proto/coordpb"
)

const (
	// minMaxParts is the lowest limit for the parts of a request, even if few operations are allowed.
	minMaxParts = 1 << 16
	// partsOfOp is how many parts each allowed operation adds to the limit: operations can be nested.
	partsOfOp = 16
	// unboundedBytes is the size up to which requests are decoded without a count.
	unboundedBytes = 64 << 10
	// maxDepth is more than the decoder accepts. It refuses deeper messages.
	maxDepth = 10_000
)

// Fields of etcdserverpb.TxnRequest and RequestOp.
const (
	compareField = 1
	failureField = 3 // the last of the three lists
	opTxnField   = 4
)

// MaxParts returns how many messages a request may contain. An empty message takes two bytes on the wire and a
// hundred in memory, so they are counted before the request is decoded.
func MaxParts(maxTxnOps int) int { return max(minMaxParts, partsOfOp*maxTxnOps) }

// CheckParts refuses a large encoded transaction with too many parts, before it is decoded.
func CheckParts(txn []byte, maxTxnOps int) error {
	if len(txn) > unboundedBytes && countParts(txn, 0) > MaxParts(maxTxnOps) {
		return fmt.Errorf("%w, including nested ones", ErrTooManyOps)
	}
	return nil
}

// countParts counts the parts of a transaction and of its nested transactions. It ignores malformed data: the decoder
// refuses them.
func countParts(txn []byte, depth int) (parts int) {
	_ = coordpb.EachField(txn, func(part coordpb.Field) {
		if part.Bytes == nil || part.Number > failureField {
			return
		}
		if parts++; part.Number == compareField || depth == maxDepth {
			return
		}
		_ = coordpb.EachField(part.Bytes, func(op coordpb.Field) {
			if op.Number == opTxnField {
				parts += countParts(op.Bytes, depth+1)
			}
		})
	})
	return parts
}
