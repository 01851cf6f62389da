// Package warnings finds the settings of a machine with which updates may not do what their operator expects. It only reads.
//
// An updater is another program that installs updates on its own schedule: unattended-upgrades or dnf-automatic.
package warnings

import (
	"context"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/host/command"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/internal/systemd"
	"github.com/coordd/coordd/locksmith/internal/update/pkgmanager"
)

const updateWarningsTimeout = 5 * time.Second

// OfUnit says where updates by a unit may not do what their operator expects. It leaves out what it cannot find out.
func OfUnit(ctx context.Context, unit string) reason.List {
	ctx, cancel := context.WithTimeout(ctx, updateWarningsTimeout)
	defer cancel()
	return updateWarnings(ctx, unit, "/", func(timer string) bool {
		state, err := systemd.Manager{}.Unit(ctx, timer)
		return err == nil && state.IsActive()
	})
}

// updateWarnings looks for programs and for the files of dnf-automatic below root.
func updateWarnings(ctx context.Context, unit, root string, isActive func(timer string) bool) (warnings reason.List) {
	isShipped := pkgmanager.Local(unit).Manager() != ""
	if isShipped && !hasProgram(root, "needrestart") {
		warnings = append(warnings, reason.Reason{Code: reason.NoNeedrestart})
	}
	if pkgmanager.Local(unit).Manager() == "apt" && aptSetting(ctx, "Unattended-Upgrade::Package-Blacklist") != "" {
		warnings = append(warnings, reason.Reason{Code: reason.UnreadBlacklist})
	}
	const aptTimer = "apt-daily-upgrade.timer"
	if hasProgram(root, "unattended-upgrade") && isActive(aptTimer) && aptUpgradesPeriodically(ctx) {
		warnings = append(warnings, reason.Reason{Code: reason.OtherUpdater, Subject: aptTimer, Detail: "unattended-upgrades"})
	}
	for _, timer := range installingDnfTimers(root) {
		if isActive(timer) {
			warnings = append(warnings, reason.Reason{Code: reason.OtherUpdater, Subject: timer, Detail: "dnf-automatic"})
		}
	}
	return warnings
}

// hasProgram searches the PATH of a service. That of a user may lack sbin.
func hasProgram(root, name string) bool {
	return slices.ContainsFunc([]string{"usr/local/sbin", "usr/local/bin", "usr/sbin", "usr/bin"}, func(dir string) bool {
		_, err := os.Stat(filepath.Join(root, dir, name))
		return err == nil
	})
}

// aptUpgradesPeriodically reports whether the timer of apt runs unattended-upgrades.
func aptUpgradesPeriodically(ctx context.Context) bool {
	interval := aptSetting(ctx, "APT::Periodic::Unattended-Upgrade")
	return interval != "" && interval != "0" && aptSetting(ctx, "APT::Periodic::Enable") != "0"
}

// aptSetting returns a value, or the joined values of a list. It is empty after an error.
func aptSetting(ctx context.Context, key string) string {
	result, _ := command.Run(ctx, []string{"apt-config", "dump", "--format=%v", key}, command.Options{})
	return result.Stdout
}

// installingDnfTimers returns the timers of dnf-automatic that install updates if they are active.
func installingDnfTimers(root string) []string {
	if !hasProgram(root, "dnf") {
		return nil
	}
	timers := []string{"dnf-automatic-install.timer"}
	pattern := regexp.MustCompile(`^\s*apply_updates\s*=\s*["']?(\w+)`)
	for _, files := range []string{dnfFiles, dnf5File} {
		applies := updaterSetting{files, pattern, "true yes on 1"}
		if applies.find(root) != "" {
			return append(timers, "dnf-automatic.timer", "dnf5-automatic.timer")
		}
	}
	return timers
}
