//go:build !linux

package statedir

import "os"

func isInMemory(string) bool { return false }

func giveToOwnerOf(string, *os.File) error { return nil }
