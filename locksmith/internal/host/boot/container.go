package boot

import (
	"context"
	"fmt"
	"time"

	"github.com/coordd/coordd/locksmith/internal/systemd"
)

// Most containers show the boot id of their host, which their own reboot does not change. But it starts
// a new systemd. So the tracker remembers when systemd started, and counts the changes.

const containerBootsFile = "container-boots" // the kernel's boot id, the last start of systemd, and the number

// startTimeout limits the question for the start of systemd, which a machine need not have.
const startTimeout = 10 * time.Second

// containerReboots returns how often the machine has booted again under one boot id of the kernel. Without an answer
// of systemd it returns the last number.
func (t Tracker) containerReboots(ctx context.Context, kernelBoot string) int64 {
	if t.StateDir == "" {
		return 0
	}
	var (
		id    string
		last  time.Duration
		count int64
	)
	text, _, _ := t.StateDir.Read(containerBootsFile) // without the file there is no text
	if _, err := fmt.Sscan(string(text), &id, &last, &count); err != nil || id != kernelBoot {
		last, count = 0, 0
	}
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	started, err := systemd.Manager{}.Started(ctx)
	if err != nil || started == 0 || started == last {
		return count
	}
	if last != 0 {
		count++
	}
	if err := t.StateDir.Write(containerBootsFile, fmt.Sprintln(kernelBoot, int64(started), count)); err != nil {
		t.Log.Warn("cannot save when systemd started; in a container, the next reboot may go unnoticed", "error", err)
	}
	return count
}
