package cluster

import "os/exec"

func ownGroup(*exec.Cmd) {}
