// Package exit has the exit codes of coordctl, and the errors that carry a code or a hint for the user.
package exit

import (
	"errors"
	"fmt"

	"github.com/coordd/coordd/recipes"
)

// Exit codes, equal to etcdctl's. Success is 0.
const (
	Failure       = 1
	BadConnection = 2   // any failure of a lease command that reads or renews
	InvalidInput  = 3   // a transaction script that cannot be parsed
	BadFeature    = 4   // a known flag with an unsupported value
	Interrupted   = 5   // the server canceled a watch
	Damaged       = 6   // only in coordctl: check data or backup verify found damage
	Usage         = 128 // wrong number or form of arguments, or flags that exclude each other
)

// Exit codes of run besides the command's own, as in env and timeout.
const (
	NotAcquired = 124
	Lost        = 125
	CannotRun   = 126
	NotFound    = 127
)

// SignalBase plus the number of a signal is the exit code for a command that the signal has ended, as in a shell.
const SignalBase = 128

// codedError is an error that ends the process with a code other than 1.
type codedError struct {
	error
	code int
}

func (e *codedError) Unwrap() error { return e.error }

// ExitCode lets the history of a job show the code.
func (e *codedError) ExitCode() int { return e.code }

// WithCode gives an error an exit code. It returns nil for nil.
func WithCode(code int, err error) error {
	if err == nil {
		return nil
	}
	return &codedError{err, code}
}

// ExplicitCode returns the code that WithCode has given to err, if any.
func ExplicitCode(err error) (code int, ok bool) {
	coded, ok := errors.AsType[*codedError](err)
	if !ok {
		return 0, false
	}
	return coded.code, true
}

// BadArguments formats an error with the exit code Usage.
func BadArguments(format string, args ...any) error {
	return WithCode(Usage, fmt.Errorf(format, args...))
}

// Code returns the exit code for the result of a command.
func Code(err error) int {
	if err == nil {
		return 0
	}
	if code, ok := ExplicitCode(err); ok {
		return code
	}
	if errors.Is(err, recipes.ErrInvalidName) {
		return Usage
	}
	return Failure
}

// ErrReported is returned by a command that has already written the failure to stderr.
var ErrReported = errors.New("already reported")

// Quietly returns an error with the text of err that coordctl does not print.
func Quietly(err error) error { return quietError{err} }

type quietError struct{ error }

func (quietError) Is(target error) bool { return target == ErrReported }

// advisedError is an error with advice for the user.
type advisedError struct {
	error
	advice string
}

func (e *advisedError) Unwrap() error { return e.error }

// WithAdvice adds a hint, which coordctl prints below the error. err must not be nil.
func WithAdvice(err error, advice string) error { return &advisedError{err, advice} }

// AdviceOf returns the hint that WithAdvice has added to err, if any.
func AdviceOf(err error) (advice string, ok bool) {
	advised, ok := errors.AsType[*advisedError](err)
	if !ok {
		return "", false
	}
	return advised.advice, true
}
