package sim

import "fmt"

// Three panics end a part of the simulation early.
type (
	violated struct{}        // ends the run
	killed   struct{}        // ends a process
	failed   struct{ error } // ends a start, the transfer of a store, or the recording of a backup
)

// catch runs f and returns its panic of type T, or the zero value. Other panics continue.
func catch[T any](f func()) (caught T) {
	defer func() {
		r, ok := recover(), false
		if caught, ok = r.(T); !ok && r != nil {
			panic(r)
		}
	}()
	f()
	return caught
}

// abortOn panics with failed if there is an error.
func abortOn(err error) {
	if err != nil {
		panic(failed{err})
	}
}

func orAbort[T any](value T, err error) T {
	abortOn(err)
	return value
}

// violate records a violation and ends the run.
func (w *simulation) violate(format string, args ...any) {
	w.violation = fmt.Sprintf("at %v: ", w.now) + fmt.Sprintf(format, args...)
	w.note("VIOLATION " + w.violation)
	panic(violated{})
}

// require reports a violation unless a condition holds.
func (w *simulation) require(holds bool, format string, args ...any) {
	if !holds {
		w.violate(format, args...)
	}
}
