package daemon

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/agent"
	"github.com/coordd/coordd/locksmith/internal/host/filelock"
	"github.com/coordd/coordd/locksmith/line"
)

// coordinatorFile tells a Flatcar machine which program reboots it for updates. That program holds a lock
// on the file while it runs. In the file are its name, its strategy and its state, as shell assignments.
// The greeting at login reads the file, and says "No Reboots" if there is no lock.
const coordinatorFile = "/run/update-engine/coordinator.conf"

// coordinatorBytes is the size of the file. Each state is one write over the whole file,
// so that no reader sees a part.
const coordinatorBytes = 128

var errTaken = errors.New("another program reboots this machine for updates")

// claimCoordinator locks the file until it is closed, and creates it if needed.
func claimCoordinator(path string) (*os.File, error) {
	// Every user reads the greeting, so the modes must not depend on the umask of this process.
	err := os.Mkdir(filepath.Dir(path), 0o755)
	if err == nil {
		err = os.Chmod(filepath.Dir(path), 0o755)
	}
	if err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, err
	}
	file, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|noFollow, 0o644)
	if err != nil {
		return nil, err
	}
	if err = filelock.Try(file); err == nil {
		err = errors.Join(file.Chmod(0o644), file.Truncate(0))
	} else if errors.Is(err, syscall.EWOULDBLOCK) {
		said, _ := io.ReadAll(io.LimitReader(file, coordinatorBytes)) // for operators
		err = fmt.Errorf("coordinator: %w: %s is locked and says %s", errTaken, path, line.Of(string(said), coordinatorBytes))
	}
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return file, nil
}

// writeCoordinator writes the state of the agent. It converts the agent's name for the state to Flatcar's.
func writeCoordinator(file *os.File, strategy config.Strategy, agentState string) error {
	state := "reboot-planned"
	switch agentState {
	case agent.Starting.String():
		state = "starting"
	case agent.Idle.String(), agent.Verifying.String(), agent.Failed.String():
		state = "running"
	case agent.Rebooting.String(), agent.Asked.String(), agent.Gone.String():
		state = "rebooting"
	}
	text := fmt.Sprintf("NAME=locksmithd\nSTRATEGY=%s\nSTATE=%s\n", strategy, state)
	_, err := file.WriteAt([]byte(text+strings.Repeat("\n", coordinatorBytes-len(text))), 0)
	return err
}
