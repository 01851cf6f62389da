// Package build reports the version of the running program.
package build

import (
	"cmp"
	"runtime/debug"
)

// release is set by the linker: make build VERSION=v1.2.3.
var release string

// Version returns the release, or the commit with its date, from which the program was built. It returns "(devel)" if
// the build did not record it.
func Version() string {
	if release != "" {
		return release
	}
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return "unknown"
	}
	return cmp.Or(info.Main.Version, "(devel)")
}
