package locks

import "golang.org/x/sys/unix"

// fionread is the ioctl that counts unread bytes.
const fionread = unix.TIOCINQ
