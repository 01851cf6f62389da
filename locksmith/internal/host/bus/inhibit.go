package bus

import (
	"context"
	"os"

	"github.com/godbus/dbus/v5"
)

// Inhibit takes a lock that blocks a shutdown, until the file is closed or the process ends.
func (Logind) Inhibit(ctx context.Context, who, why string) (*os.File, error) {
	var fd dbus.UnixFD
	if err := logind.Call(ctx, "Inhibit", []any{"shutdown", who, why, "block"}, &fd); err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), "inhibitor"), nil
}
