package unit

import "errors"

// failure marks an error for which this machine is to blame, and neither the store nor a request to stop.
type failure struct{ error }

// AsFailure blames this machine for an error. A leader then hands over, and backs off.
func AsFailure(err error) error { return failure{err} }

// IsFailure reports whether an error comes from [AsFailure].
func IsFailure(err error) bool {
	_, is := errors.AsType[failure](err)
	return is
}
