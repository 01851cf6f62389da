// Package setting checks the values of settings. Each error begins with the name of its
// setting.
package setting

import (
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"
)

// Faults collects what is wrong with settings.
type Faults []error

// If adds a fault of a setting, if there is one.
func (f *Faults) If(isWrong bool, setting, format string, args ...any) {
	if isWrong {
		f.Add(setting, fmt.Errorf(format, args...))
	}
}

// Add adds an error about a setting, unless it is nil.
func (f *Faults) Add(setting string, err error) {
	if err != nil {
		*f = append(*f, fmt.Errorf("%s: %w", setting, err))
	}
}

// IfSet checks a text that may be empty.
func (f *Faults) IfSet(setting, value string, check func(string) error) {
	if value != "" {
		f.Add(setting, check(value))
	}
}

// Between adds a fault if a duration is out of range.
func (f *Faults) Between(setting string, d, least, most time.Duration) {
	f.If(d < least || d > most, setting, "%v must be from %v to %v", d, least, most)
}

// Timeout adds a fault if the timeout of a check of the machine is out of range.
func (f *Faults) Timeout(setting string, d time.Duration) {
	const most = 2 * time.Minute // the agent runs the checks every few seconds
	f.If(d <= 0 || d > most, setting, "%v must be above 0s and at most %v", d, most)
}

// MaxTextBytes limits names, also those in the store.
const MaxTextBytes = 256

// Text rejects a value that cannot be a name in the store or a line for people.
func Text(value string) error {
	if len(value) > MaxTextBytes {
		return fmt.Errorf("%d bytes, at most %d are allowed", len(value), MaxTextBytes)
	}
	if !utf8.ValidString(value) || strings.ContainsFunc(value, unicode.IsControl) {
		return fmt.Errorf("%q: %w", value, Hidden(value))
	}
	return nil
}

// Name is Text that also rejects an empty value.
func Name(value string) error {
	if value == "" {
		return errors.New("it is empty")
	}
	return Text(value)
}

// Absolute rejects relative paths, which depend on where the agent was started, and empty
// ones.
func Absolute(path string) error {
	if !strings.HasPrefix(path, "/") || strings.Contains(path, "\x00") {
		return fmt.Errorf("%q must be an absolute path", path)
	}
	return nil
}

// HostPort rejects what is not host:port.
func HostPort(value string) error {
	host, port, err := net.SplitHostPort(value)
	if err != nil {
		return fmt.Errorf("%q must be host:port", value)
	}
	if strings.ContainsAny(host, "/@ ") {
		return fmt.Errorf("%q is not a host", host)
	}
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
		return fmt.Errorf("%q is not a port", port)
	}
	return nil
}
