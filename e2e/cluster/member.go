package cluster

import (
	"context"
	"fmt"
	"os"
	"strings"
	"syscall"
	"time"

	"github.com/coordd/coordd/cmd/local"
)

// readyLine appears in a server's log when it is ready.
const readyLine = "ready to serve client requests"

// Member is one server process of a cluster.
type Member struct {
	local.Server
	files certFiles
}

// Upgrade makes later calls of Start run another program.
func (m *Member) Upgrade(program string) { m.Program = program }

// AwaitReady waits until the running process has logged that it serves clients.
func (m *Member) AwaitReady(ctx context.Context) error {
	for exited := m.Exited(); ; {
		output, err := m.Output()
		if err != nil {
			return fmt.Errorf("cluster: %w", err)
		}
		if strings.Contains(output, readyLine) || strings.Contains(output, proxyReadyLine) {
			return nil
		}
		select {
		case <-exited:
			return fmt.Errorf("cluster: %s ended before it was ready; see %s", m.Name, m.LogFile)
		case <-ctx.Done():
			return fmt.Errorf("cluster: wait for %s: %w; see %s", m.Name, ctx.Err(), m.LogFile)
		case <-time.After(10 * time.Millisecond):
		}
	}
}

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
