package main

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"net/url"
	"path/filepath"
	"reflect"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"
)

const (
	// pieceLength is the number of operations after which a history is cut as soon as possible. The memory of a search
	// grows with the square of its length.
	pieceLength = 1000
	// searchTimeout limits the search in one piece, which usually takes milliseconds.
	searchTimeout = time.Minute
)

// operation is something that took effect at one moment between two times.
type operation[O any] struct {
	call, ret time.Duration
	did       O
}

// model is a sequential specification with states S and operations O. It begins with the zero state. Porcupine
// searches for an order of the operations that agrees with their times and with the model. It uses neither the
// store's history nor another checker.
type model[S, O any] struct {
	checker string
	// step returns the state after an operation, and whether the operation is possible. It must not modify its state.
	step func(S, O) (S, bool)
	// settles reports whether all orders that end with the operation lead to one state. nil: they always do.
	settles func(O) bool
	// resume, unless it is nil, returns the state with which the next piece begins.
	resume func(S) S
}

// evaluate checks independent histories by their names. For each violation, it writes a visualization into dir.
func (m model[S, O]) evaluate(histories map[string][]operation[O], dir string, timeout time.Duration) Result {
	v := Result{Checker: m.checker}
	for _, name := range slices.Sorted(maps.Keys(histories)) {
		var state S
		for _, piece := range m.cut(histories[name]) {
			spec := m.from(state)
			result, info := porcupine.CheckOperationsVerbose(spec, inLanes(piece), timeout)
			if result == porcupine.Unknown {
				v.Undecided = append(v.Undecided, fmt.Sprintf("%s: no result for %d operations after %v", name, len(piece), timeout))
				break
			}
			v.Checked += len(piece)
			if result == porcupine.Illegal {
				file := filepath.Join(dir, "porcupine-"+url.QueryEscape(name)+".html")
				if err := porcupine.VisualizePath(spec, info, file); err != nil {
					file = err.Error()
				}
				v.Wrong = append(v.Wrong, fmt.Sprintf("%s is not linearizable: %s", name, file))
				break
			}
			for _, op := range info.PartialLinearizationsOperations()[0][0] {
				state, _ = m.step(state, op.Input.(O))
			}
			if m.resume != nil {
				state = m.resume(state)
			}
		}
	}
	return v
}

// cut divides a history into pieces. Each but the last ends with an operation that overlaps no other, and after which
// the state is known.
func (m model[S, O]) cut(history []operation[O]) (pieces [][]operation[O]) {
	history = slices.SortedStableFunc(slices.Values(history), func(a, b operation[O]) int { return cmp.Compare(a.call, b.call) })
	begin, busyUntil := 0, time.Duration(math.MinInt64)
	for i, op := range history {
		last := i == len(history)-1
		alone := !last && busyUntil < op.call && op.ret < history[i+1].call
		if last || i-begin >= pieceLength && alone && (m.settles == nil || m.settles(op.did)) {
			pieces, begin = append(pieces, history[begin:i+1]), i+1
		}
		busyUntil = max(busyUntil, op.ret)
	}
	return pieces
}

// from returns the model in Porcupine's form, beginning with a state.
func (m model[S, O]) from(initial S) porcupine.Model {
	return porcupine.Model{
		Init: func() any { return initial },
		Step: func(state, op, _ any) (bool, any) {
			next, ok := m.step(state.(S), op.(O))
			return ok, next
		},
		Equal:             reflect.DeepEqual,
		DescribeOperation: func(op, _ any) string { return fmt.Sprintf("%+v", op) },
		DescribeState:     func(state any) string { return fmt.Sprintf("%+v", state) },
	}
}

// inLanes converts operations that are sorted by their calls. Each gets the first row of the visualization that is free.
func inLanes[O any](piece []operation[O]) (ops []porcupine.Operation) {
	var busyUntil []time.Duration
	for _, op := range piece {
		lane := slices.IndexFunc(busyUntil, func(until time.Duration) bool { return until < op.call })
		if lane < 0 {
			lane, busyUntil = len(busyUntil), append(busyUntil, 0)
		}
		busyUntil[lane] = op.ret
		ops = append(ops, porcupine.Operation{ClientId: lane, Input: op.did, Call: int64(op.call), Return: int64(op.ret)})
	}
	return ops
}
