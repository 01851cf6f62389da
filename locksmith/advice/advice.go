// Package advice has the error by which a command tells an operator what to do next.
package advice

import "github.com/coordd/coordd/locksmith/internal/reason"

// Error is an error with advice. locksmithctl prints the hint on the line after the text.
type Error struct {
	Text    string
	Hint    string      // what to do about it; may be empty
	Reasons reason.List // why the machine may not go down, if that is the error
	Cause   error       // for errors.Is; may be nil
}

func (e *Error) Error() string { return e.Text }
func (e *Error) Unwrap() error { return e.Cause }
