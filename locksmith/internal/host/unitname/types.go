package unitname

import "strings"

// IsSocket reports whether a full name is that of a socket.
func IsSocket(name string) bool { return strings.HasSuffix(name, ".socket") }

// IsMount reports whether a full name is that of a mount.
func IsMount(name string) bool { return strings.HasSuffix(name, ".mount") }

// IsTarget reports whether a full name is that of a target.
func IsTarget(name string) bool { return strings.HasSuffix(name, ".target") }

// IsTimer reports whether a full name is that of a timer.
func IsTimer(name string) bool { return strings.HasSuffix(name, ".timer") }

// HasServiceType reports whether a full name ends in .service. Unlike [IsService], it does not check the rest of the name.
func HasServiceType(name string) bool { return strings.HasSuffix(name, ".service") }
