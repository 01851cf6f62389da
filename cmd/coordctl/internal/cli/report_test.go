package cli

import (
	"io/fs"
	"strings"
	"syscall"
	"testing"
)

func TestFullLocalDiskGetsAdvice(t *testing.T) {
	if got := Advise(&fs.PathError{Err: syscall.ENOSPC}); !strings.Contains(got, "enlarge the volume") {
		t.Errorf("the advice is %q", got)
	}
}
