package audit

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/coordd/coordd/locksmith/internal/service/unit"
	"github.com/coordd/coordd/locksmith/internal/systemd"
	"github.com/coordd/coordd/recipes/input"
)

// isPlaceholder reports whether a service does nothing itself.
func isPlaceholder(c *systemd.Unit) bool {
	doesSomething := func(command systemd.Command) bool { return filepath.Base(command.Path) != "true" }
	return c.OneShot && !slices.ContainsFunc(c.ExecStart, doesSomething)
}

// StandsForInstances reports whether the service is a placeholder for the template of the same name, as Debian's postgresql.service is.
func (a Auditor) StandsForInstances(ctx context.Context, s *unit.Set) bool {
	if !isPlaceholder(s.Main) {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, unit.CallTimeout)
	defer cancel()
	hasTemplate, _ := a.Systemd.HasUnitFile(ctx, a.Short()+"@.service") // the next look asks again
	return hasTemplate
}

// LacksInstance reports whether the service consists of template instances, but a new leader would start none of them.
func (a Auditor) LacksInstance(ctx context.Context, s *unit.Set) bool {
	return !slices.ContainsFunc(a.Instances(s), s.Starts) && a.StandsForInstances(ctx, s)
}

// Instances returns the loaded parts that come from the template with the name of the service.
func (a Auditor) Instances(s *unit.Set) []*systemd.Unit {
	return slices.DeleteFunc(slices.Concat(s.Parts, s.Shared), func(c *systemd.Unit) bool {
		return !strings.HasPrefix(c.ID, a.Short()+"@")
	})
}

// InstanceRemedy tells operators how to give the service an instance.
func (a Auditor) InstanceRemedy() string {
	return fmt.Sprintf("Stop any that runs without systemd, and run on each machine "+
		"'systemctl add-wants %s %s && systemctl start %[1]s'", input.ShellWord(a.Name), input.ShellWord(a.Short()+"@INSTANCE.service"))
}
