// Package startup delays the garbage collector during the first second of the process. Most commands have ended by then, and
// their few megabytes are not worth a collection. Importing the package is enough.
//
// In main it would be too late: the initialization of the other packages allocates enough to start a collection. Go
// initializes a package soon after its imports, so this one must have few.
package startup

import (
	"os"
	"runtime/debug"
	"time"
)

func init() {
	if os.Getenv("GOGC") != "" {
		return
	}

	const percent = 400
	usual := debug.SetGCPercent(percent)
	time.AfterFunc(time.Second, func() { debug.SetGCPercent(usual) })
}
