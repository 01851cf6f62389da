package cluster

import (
	"fmt"
	"os"
	"strings"
	"syscall"

	"github.com/coordd/coordd/cmd/local"
)

// Apart is [local.Apart], for other processes of a test.
func Apart() *syscall.SysProcAttr { return local.Apart() }

// StatOf returns the fields of /proc/<pid>/stat from the third one on, the state of the process.
func StatOf(pid int) ([]string, error) {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return nil, fmt.Errorf("cluster: %w", err)
	}
	// The second field, the name in parentheses, may contain spaces.
	return strings.Fields(string(stat[strings.LastIndexByte(string(stat), ')')+1:])), nil
}
