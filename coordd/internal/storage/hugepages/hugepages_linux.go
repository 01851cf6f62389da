// Package hugepages lets the heap grow in pages of 2 MiB while a store is opened.
//
// The first use of each page causes a page fault, which is expensive in a virtual machine. Permanent
// huge pages are not worth it: the kernel may stop a thread for a long time to find one, and it keeps
// more memory in them than the Go runtime has given back
// (https://go.dev/doc/gc-guide#Linux_transparent_huge_pages).
package hugepages

import (
	"bytes"
	"os"
	"runtime"
	"unsafe"

	"golang.org/x/sys/unix"
)

// pieceBytes is the size of one allocation in Expect. The runtime clears an allocation that overlaps
// used memory, so one large allocation could use all of its memory at once.
const pieceBytes = 4 << 20

// minBytes is the smallest size that is worth the garbage collection in Expect.
const minBytes = 64 << 20

// Expect requests huge pages for the next size bytes of the heap, until end is called. It makes the
// process use at most pieceBytes more than before. It does nothing for a small size, or if the system
// does not let processes choose (mode madvise).
func Expect(size int64) (end func()) {
	if size < minBytes {
		return func() {}
	}
	if mode, err := os.ReadFile("/sys/kernel/mm/transparent_hugepage/enabled"); err != nil || !bytes.Contains(mode, []byte("[madvise]")) {
		return func() {}
	}
	// The Go runtime crashes if the system refuses memory, so try the allocation first.
	trial, err := unix.Mmap(-1, 0, int(size), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE)
	if err != nil {
		return func() {}
	}
	_ = unix.Munmap(trial) // cannot fail for a new mapping

	pieces := make([][]byte, size/pieceBytes) // the system allocates a page only when it is used
	starts := make([]uintptr, len(pieces))
	for i := range pieces {
		pieces[i] = make([]byte, pieceBytes)
		starts[i] = uintptr(unsafe.Pointer(unsafe.SliceData(pieces[i])))
	}
	advise := func(advice uintptr) { // only advice: a failure changes nothing
		for _, start := range starts {
			_, _, _ = unix.Syscall(unix.SYS_MADVISE, start, pieceBytes, advice)
		}
	}
	advise(unix.MADV_HUGEPAGE)
	runtime.KeepAlive(pieces)
	runtime.GC() // the freed space stays in the heap, with the advice
	return func() { advise(unix.MADV_NOHUGEPAGE) }
}
