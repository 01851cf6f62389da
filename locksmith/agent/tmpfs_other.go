//go:build !linux

package agent

func isInMemory(string) bool { return false }
