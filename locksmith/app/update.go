package app

import (
	"context"
	"fmt"
	"io"

	"github.com/coordd/coordd/locksmith/internal/host/unitname"
	"github.com/coordd/coordd/locksmith/internal/update"
)

// RunUpdate starts a oneshot service of this machine, blocks shutdowns until it has ended, and leaves the result for the agent.
// It returns an error unless the service has run and succeeded. The end of ctx does not interrupt it.
func RunUpdate(ctx context.Context, unit string, log io.Writer) error {
	if !unitname.IsService(unit) {
		return fmt.Errorf("%.80q is not the name of a service, such as locksmith-apt-upgrade.service", unit)
	}
	return update.Local(unit).Run(ctx, log)
}
