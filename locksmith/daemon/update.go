package daemon

import (
	"context"
	"fmt"
	"io"

	"github.com/coordd/coordd/locksmith/internal/host/unitname"
	"github.com/coordd/coordd/locksmith/internal/update"
	"github.com/coordd/coordd/locksmith/internal/update/pkgmanager/worker"
)

// The agent does not update the machine in its own process. It starts units, in which locksmithd calls these functions.

// RunUpdate starts a oneshot service of this machine, blocks shutdowns until it has ended, and leaves the result for the agent.
// It returns an error unless the service has run and succeeded. The end of ctx does not interrupt it.
func RunUpdate(ctx context.Context, unit string, log io.Writer) error {
	if !unitname.IsService(unit) {
		return fmt.Errorf("%.80q is not the name of a service, such as locksmith-apt-upgrade.service", unit)
	}
	return update.Local(unit).Run(ctx, log)
}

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
