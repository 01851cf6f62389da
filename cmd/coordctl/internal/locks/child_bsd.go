//go:build unix && !linux

package locks

// fionread is the ioctl that counts unread bytes. Package unix has no name for it on macOS.
const fionread = 0x4004667f
