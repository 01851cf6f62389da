package operator

import (
	"errors"
	"strings"

	"github.com/coordd/coordd/locksmith/line"
)

// CheckReason refuses a reason that would show as blank in a plan or a history. locksmithctl and package webapi call it for every
// reason that they read. It accepts the empty text, which means that no reason was given.
func CheckReason(text string) error {
	if text != "" && strings.TrimSpace(line.Printable(text)) == "" {
		return errors.New("it has only spaces: say why, for those who read the history")
	}
	return nil
}
