package app

import (
	"context"
	"io"

	"github.com/coordd/coordd/locksmith/internal/update/pkgmanager/worker"
)

// PrepareUpgrade records or downloads this machine's updates, as its agent has requested. It installs nothing.
// manager is "apt" or "dnf", and gets the options. log must be safe for concurrent use.
func PrepareUpgrade(ctx context.Context, manager string, options []string, log io.Writer) error {
	return worker.Prepare(ctx, manager, options, log)
}

// Upgrade installs this machine's updates, and runs needrestart. Its arguments are those of
// [PrepareUpgrade]. The end of ctx does not interrupt it.
func Upgrade(ctx context.Context, manager string, options []string, log io.Writer) error {
	return worker.Install(ctx, manager, options, log)
}
