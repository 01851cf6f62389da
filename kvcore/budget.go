package kvcore

// ReadOptions say how a read makes its response.
type ReadOptions struct {
	// Budget limits the memory of the response. nil: no limit.
	Budget *Budget
	// Uncounted lets Count stop at limit+1. To count all keys at a past revision, the store
	// must visit each one.
	Uncounted bool
	// Buffer says that the response goes to the wire. A range of many keys, alone or in a
	// Txn, may then leave Kvs, More and Count empty and put them, encoded, into the response's
	// unknown fields. This avoids decoding records only to encode them again. Buffer returns a
	// buffer of size bytes, which need not be zeroed.
	Buffer func(size int) *[]byte
}

const (
	// budgetPiece is how many bytes a Budget collects before it reports them.
	budgetPiece = 256 << 10
	// valuePiece replaces budgetPiece when values are copied: thousands of calls may be about to do that.
	valuePiece = 64 << 10
)

// Budget counts the memory that the reads of one request use. It is not safe for concurrent use.
type Budget struct {
	take  func(bytes int) error
	spent int // bytes since the last call of take
}

// NewBudget returns a budget that reports to take how many bytes a response needs, including
// its encoding: one call for about every 64 to 256 KiB. If take returns an error, the read ends with it.
func NewBudget(take func(bytes int) error) *Budget { return &Budget{take: take} }

// Spend reports memory that a request is about to use.
func (b *Budget) Spend(bytes int) error { return b.spend(bytes, budgetPiece) }

func (b *Budget) spend(bytes, piece int) error {
	if b == nil {
		return nil
	}
	if b.spent += bytes; b.spent < piece {
		return nil
	}
	spent := b.spent
	b.spent = 0
	return b.take(spent)
}

// restart forgets what is not reported yet.
func (b *Budget) restart() {
	if b != nil {
		b.spent = 0
	}
}

// Estimated bytes in memory of an index.Key, and of a found record besides its content.
const (
	keyBytes           = 56
	recordBytes        = 192
	recordPointerBytes = 24
)
