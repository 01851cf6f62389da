//go:build !linux

package main

import "os/exec"

func adopt(*exec.Cmd) {}
