package fencesql

import (
	"database/sql"
	"errors"
	"fmt"
	"strconv"

	"github.com/coordd/coordd/recipes/fence"
)

// row is a mark as the table stores it.
type row struct {
	resource, slot string
	cluster        string
	epoch          int64
	write, all     acquisition
}

// acquisition is what a row stores of a token; 0 and "" mean no token.
type acquisition struct {
	revision int64
	attempt  string // of the key, only what follows the last slash
}

// rowOf returns the row of a mark that has admitted a token.
func rowOf(m fence.Mark) row {
	f := m.All().Fields()
	return row{
		resource: f.Resource, slot: f.Slot, cluster: fmt.Sprintf("%016x", f.Cluster), epoch: int64(f.Epoch),
		write: acquisition{m.Write().Revision(), m.Write().Attempt()}, all: acquisition{f.Revision, m.All().Attempt()},
	}
}

// arguments returns the values of markColumns, the resource and the slot.
func (r row) arguments() []any {
	return []any{r.cluster, r.epoch, r.write.revision, r.write.attempt, r.all.revision, r.all.attempt, r.resource, r.slot}
}

// scan reads the values of markColumns.
func (r *row) scan(result *sql.Row) error {
	return result.Scan(&r.cluster, &r.epoch, &r.write.revision, &r.write.attempt, &r.all.revision, &r.all.attempt)
}

// mark is the inverse of rowOf. The highest token is exclusive if it is the last exclusive one, and shared otherwise.
func (r row) mark() (fence.Mark, error) {
	highest := fence.Shared
	if r.all == r.write {
		highest = fence.Exclusive
	}
	write, errWrite := r.token(fence.Exclusive, r.write)
	all, errAll := r.token(highest, r.all)
	if err := errors.Join(errWrite, errAll); err != nil {
		return fence.Mark{}, err
	}
	return fence.NewMark(write, all)
}

func (r row) token(mode fence.Mode, a acquisition) (fence.Token, error) {
	if a == (acquisition{}) {
		return fence.Token{}, nil
	}
	cluster, err := strconv.ParseUint(r.cluster, 16, 64)
	if err != nil {
		return fence.Token{}, err
	}
	return fence.New(fence.Fields{
		Cluster: cluster, Epoch: uint64(r.epoch), Mode: mode, Resource: r.resource, Revision: a.revision, Slot: r.slot, Key: a.attempt,
	})
}
