//go:build !linux

package control

func isOwn(string) bool { return false }
