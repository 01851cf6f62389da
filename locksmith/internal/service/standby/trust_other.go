//go:build !linux

package standby

import "net"

func isTrusted(net.Conn) bool { return false }
