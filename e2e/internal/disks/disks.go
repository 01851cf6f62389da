// Package disks runs servers on disks that fail: a file system that loses unsynced data, fails and
// hangs ([Lossy]), and a real ext4 that can lose its power or be full ([Ext4]). Both need root on
// Linux:
//
//	make build disks
//	go test -tags long ./e2e/disks -run PowerCuts -seed 100 -seeds 5
package disks

import (
	"os"
	"syscall"

	"github.com/coordd/coordd/e2e/internal/isolate"
)

// Disk is a mounted file system whose power can be cut. Only one goroutine may use its methods.
type Disk interface {
	// Path returns the mount point.
	Path() string
	// PowerCut cuts the power: all calls fail until Restore. The seed determines which unsynced data
	// survive. The caller must then kill the disk's users, which would have lost their power too.
	PowerCut(seed uint64) error
	// Restore restores the power. No process may have a file open.
	Restore() error
	// Close unmounts the disk and deletes its data. Hanging calls fail.
	Close() error
}

// Lacking returns an error if this machine cannot mount the disks.
func Lacking() error {
	return isolate.Lacking([]string{"/dev/fuse", "/dev/loop-control"}, []string{"mkfs.ext4", "mount"}, "e2fsprogs mount")
}

// Isolated runs the calling program again in its own mount and process namespaces, and calls run there.
// When that program ends, the kernel ends all its processes and unmounts everything. Isolated returns the
// exit code in both programs. If the user is not root, it only calls run. Call it on the main goroutine.
func Isolated(run func() int) int {
	if os.Geteuid() != 0 {
		return run()
	}
	namespaces := &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNS | syscall.CLONE_NEWPID}
	return isolate.Run(func() (int, error) { return isolate.Enter(namespaces) }, func() (int, error) { return run(), nil })
}
