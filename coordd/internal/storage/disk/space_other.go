//go:build !linux

package disk

func (osFS) Space(string) Space { return Space{} }

func (osFS) Allocated(string) int64 { return 0 }
