//go:build !linux

package boot

import "time"

func monotonic() time.Duration { return 0 }
