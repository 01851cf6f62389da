package main

import (
	"errors"
	"os"
	"os/exec"
)

// newCommand returns a command that does not start. Without signals and process groups, coordctl could not end it when
// its lock is lost.
func newCommand(argv []string) *exec.Cmd {
	return &exec.Cmd{Path: argv[0], Args: argv, Err: errors.New("coordctl cannot run commands on Windows: use Linux, WSL or macOS")}
}

var forwardedSignals = []os.Signal{os.Interrupt}

func (*child) forward(os.Signal) {}

func ownGroup(*exec.Cmd) {}

func awaitGroup(int) {}
