//go:build !linux

package command

import (
	"errors"
	"os/exec"
)

func startGroup(*exec.Cmd) error { return errors.New("locksmith runs programs only on Linux") }

func awaitExit(int) {}

func killGroup(int) error { return errors.ErrUnsupported }
