//go:build !linux

package clientconn

import (
	"net"
	"time"
)

// BoundUnacked does nothing, because this system has no such option.
func BoundUnacked(net.Conn, time.Duration) {}
