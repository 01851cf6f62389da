package worker

import (
	"context"
	_ "embed" // for needrestart.conf
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"

	"github.com/coordd/coordd/locksmith/internal/host/statedir"
	"github.com/coordd/coordd/locksmith/internal/systemd"
	"github.com/coordd/coordd/locksmith/internal/update/pkgmanager"
)

//go:embed needrestart.conf
var needrestartConfig string

const (
	runDir     statedir.Dir = pkgmanager.RunDir
	configFile              = "needrestart.conf"
)

// restartServices makes services run the new code, so that the health checks judge it.
func (w *worker) restartServices(ctx context.Context) error {
	stale, err := w.staleServices(ctx)
	if err != nil && !hasNeedrestart() {
		fmt.Fprintln(w.runner.log, "needrestart or its configuration is missing, so services may still run old code.")
		return nil
	}
	if err != nil {
		return err
	}
	if err := os.MkdirAll(string(runDir), 0o755); err != nil {
		return err
	}
	if err := w.needrestart(ctx, w.selectServices(ctx, stale, interruptsJob)); err != nil {
		return err
	}
	w.reportOldCode(ctx)
	return nil
}

func (w *worker) reportOldCode(ctx context.Context) {
	stale, err := w.staleServices(ctx)
	if hasNeedrestart() {
		w.warn("cannot tell what still runs old code", err)
	}
	w.report.OldCode = stale
	w.logList("Still running old code", stale)
}

// hasNeedrestart reports whether the machine has needrestart and its configuration, without which it does not start.
func hasNeedrestart() bool {
	_, programErr := exec.LookPath("needrestart")
	_, configErr := os.Stat("/etc/needrestart/needrestart.conf")
	return programErr == nil && configErr == nil
}

// staleServices returns the services that use files which have been replaced.
func (w *worker) staleServices(ctx context.Context) ([]string, error) {
	out, err := w.runner.query(ctx, "needrestart", "-b", "-l", "-r", "l") // batch mode, libraries, only list
	var services []string
	for entry := range strings.Lines(out) {
		name, isService := strings.CutPrefix(strings.TrimSpace(entry), "NEEDRESTART-SVC: ")
		endsWithUpdate := strings.HasPrefix(name, "locksmith-")
		if isService && !endsWithUpdate {
			services = append(services, name)
		}
	}
	return services, err
}

func (w *worker) needrestart(ctx context.Context, jobs []string) error {
	if err := runDir.Write(configFile, needrestartConfig); err != nil {
		return err
	}
	defaultMode := "l"                       // only list
	if w.report.Step == pkgmanager.Install { // the agent's request proves that the machine is drained
		defaultMode = "a"
	}
	argv := []string{"env", "DEBIAN_FRONTEND=noninteractive", "NEEDRESTART_MODE=" + defaultMode,
		"LOCKSMITH_RUNNING_JOBS=" + strings.Join(jobs, " "), "needrestart", "-l", "-c", runDir.Path(configFile)}
	if mode := os.Getenv("NEEDRESTART_MODE"); mode != "" {
		argv = append(argv, "-r", mode)
	}
	if err := w.runner.change(ctx, argv...); err != nil {
		return fmt.Errorf("needrestart has failed: %w", err)
	}
	return nil
}

// selectServices returns the services that meet a condition, and those about which systemd does not answer.
func (w *worker) selectServices(ctx context.Context, names []string, condition func(context.Context, string) (bool, error)) []string {
	ctx, cancel := context.WithTimeout(ctx, busTimeout)
	defer cancel()
	var selected []string
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		if !strings.HasSuffix(name, ".service") { // needrestart also lists systemd itself
			continue
		}
		isMet, err := condition(ctx, name)
		w.warn("cannot read the state of "+name, err)
		if isMet || err != nil {
			selected = append(selected, name)
		}
	}
	return selected
}

// interruptsJob reports whether the restart of a service would interrupt a running job or a member of the store.
// systemd also restarts the units that require the service, and those that require them.
func interruptsJob(ctx context.Context, name string) (bool, error) {
	restarted := []string{name}
	for i := 0; i < len(restarted); i++ {
		unit := restarted[i]
		state, err := systemd.Manager{}.Unit(ctx, unit)
		if err != nil {
			return false, err
		}
		if state.IsDown() {
			continue
		}
		if strings.HasSuffix(unit, ".service") && !state.HasExited() {
			if hasAnyPrefix(unit, "coordd", "etcd") {
				return true, nil
			}
			if found, err := localMachine().IsJob(ctx, unit); err != nil || found {
				return found, err
			}
		}
		restarted = append(restarted, without(state.Dependents(), restarted)...)
	}
	return false, nil
}
