//go:build !linux

package disk

import "errors"

func (osFS) Space(string) Space { return Space{} }

func (osFS) Allocated(string) int64 { return 0 }

func (osFile) Allocate(int64) error { return errors.ErrUnsupported }

// Preallocate works only on Linux.
func Preallocate(string, int64, int64) error { return errors.ErrUnsupported }
