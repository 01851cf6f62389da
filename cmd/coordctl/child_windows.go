package main

import "os/exec"

func ownGroup(*exec.Cmd) {}

func hasUnreadInput() bool { return false }
