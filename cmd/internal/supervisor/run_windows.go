package supervisor

import "errors"

// Without signals and process groups, nothing could end a command when its lease is lost.
var errWindows = errors.New("coordctl cannot run commands on Windows: use Linux, WSL or macOS")

// LookPath fails on Windows.
func LookPath(string) (string, error) { return "", errWindows }

// Run fails on Windows.
func Run(Command) (Result, error) { return Result{}, errWindows }

// Terminal is always nil on Windows.
type Terminal struct{}

// OpenTerminal returns nil on Windows.
func OpenTerminal() (*Terminal, error) { return nil, nil }

// Close does nothing on Windows.
func (*Terminal) Close() {}

// InterruptedUnderShell returns false on Windows.
func (*Terminal) InterruptedUnderShell() bool { return false }

// RaiseINT does nothing on Windows.
func RaiseINT() {}
