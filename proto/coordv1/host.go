package coordv1

import (
	"crypto/sha256"
	"encoding/hex"
	"os"
)

// HostID returns the MemberState.HostId of a member that runs beside this process, or "". The boot ID alone would not do:
// containers share it.
func HostID() string {
	boot, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return ""
	}
	network, err := os.Readlink("/proc/self/ns/net")
	if err != nil {
		return ""
	}
	sum := sha256.Sum256(append(boot, network...))
	return hex.EncodeToString(sum[:sha256.Size/2])
}
