package standby

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// LeaderFile exists in the directory of a unit while lock-leader@ runs for it.
const LeaderFile = "lock-leader"

// Mark is the content of LeaderFile and JobFile. Its words say what the holder can do, because an upgrade of the package leaves
// holders running. Those of release 5 write nothing: they do not start parts, so the generator gates none while such a holder
// runs. Those of release 6 write only "parts".
const Mark = "parts " + string(takeOver) + "\n"

// LacksTakeOver reports whether the lock-leader@ of a unit runs, and is too old for [Dir.TakeOver].
func (d Dir) LacksTakeOver(unit string) bool {
	mark, err := os.ReadFile(filepath.Join(d.Of(unit), LeaderFile))
	return err == nil && !slices.Contains(strings.Fields(string(mark)), string(takeOver))
}
