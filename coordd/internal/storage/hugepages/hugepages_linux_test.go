package hugepages_test

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strings"
	"testing"
	"unsafe"

	"github.com/coordd/coordd/coordd/internal/storage/hugepages"
)

// TestHeapGrowsByHugePages checks that memory allocated after Expect has the advice, and loses it
// when end is called.
func TestHeapGrowsByHugePages(t *testing.T) {
	mode, err := os.ReadFile("/sys/kernel/mm/transparent_hugepage/enabled")
	if err != nil && !errors.Is(err, os.ErrNotExist) { // the kernel may have no huge pages
		t.Fatal(err)
	}
	during, after := "hg", "nh" // as proc_pid_smaps(5) has them
	if !bytes.Contains(mode, []byte("[madvise]")) {
		during, after = "", ""
	}
	end := hugepages.Expect(256 << 20)
	used := make([]byte, 64<<20)
	used = used[len(used)/2:] // the first pages may have been there before
	if got := advice(t, used); got != during {
		t.Errorf("advice %q after Expect, want %q with %s", got, during, mode)
	}
	end()
	if got := advice(t, used); got != after {
		t.Errorf("advice %q after end, want %q with %s", got, after, mode)
	}
	runtime.KeepAlive(used)
}

// TestExpectUsesNoMemory checks that Expect does not use the memory that it expects, even if a part
// of the heap was used before.
func TestExpectUsesNoMemory(t *testing.T) {
	garbage := make([]byte, 128<<20)
	for i := range garbage {
		garbage[i] = 1
	}
	before := resident(t)
	runtime.KeepAlive(garbage)
	runtime.GC()
	hugepages.Expect(1 << 30)()
	if more := resident(t) - before; more > 64<<20 {
		t.Errorf("the process uses %d MiB more after Expect", more>>20)
	}
}

// resident returns how many bytes of memory the process uses.
func resident(t *testing.T) int {
	t.Helper()
	text, err := os.ReadFile("/proc/self/statm")
	if err != nil {
		t.Fatal(err)
	}
	var size, pages int
	if _, err := fmt.Sscan(string(text), &size, &pages); err != nil {
		t.Fatal(err)
	}
	return pages * os.Getpagesize()
}

// TestExpectTooMuch expects more memory than the system grants. The process must survive.
func TestExpectTooMuch(*testing.T) { hugepages.Expect(1 << 52)() }

// advice returns which of the two flags for huge pages is set for the mapping that contains b.
func advice(t *testing.T, b []byte) string {
	t.Helper()
	maps, err := os.Open("/proc/self/smaps")
	if err != nil {
		t.Fatal(err)
	}
	defer maps.Close()
	address, here := uintptr(unsafe.Pointer(unsafe.SliceData(b))), false
	for lines := bufio.NewScanner(maps); lines.Scan(); {
		var from, to uintptr
		if n, _ := fmt.Sscanf(lines.Text(), "%x-%x ", &from, &to); n == 2 {
			here = from <= address && address < to
		}
		if flags, ok := strings.CutPrefix(lines.Text(), "VmFlags:"); ok && here {
			for _, flag := range []string{"hg", "nh"} {
				if slices.Contains(strings.Fields(flags), flag) {
					return flag
				}
			}
			return ""
		}
	}
	t.Fatalf("no mapping of %x", address)
	return ""
}
