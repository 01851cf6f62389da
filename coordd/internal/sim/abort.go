package sim

import "fmt"

// Two panics end a part of the simulation early. Package must ends a start, the transfer of a store, or the recording of a
// backup.
type (
	violated struct{} // ends the run
	killed   struct{} // ends a process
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
