//go:build !linux

package hugepages

// Expect does nothing on this system.
func Expect(int64) (end func()) { return func() {} }
