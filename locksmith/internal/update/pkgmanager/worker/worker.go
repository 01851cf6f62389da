// Package worker runs apt and dnf for the shipped units. Package pkgmanager describes the steps.
//
// A record is a private copy of the package index, with its own cache of downloads. The package manager resolves an
// ordinary upgrade against that copy. So it finds the same versions days later, and still obeys a hold that is newer
// than the record, keeps a newer installed version, and knows which packages are only dependencies.
package worker

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/coordd/coordd/locksmith/internal/update/pkgmanager"
	"github.com/coordd/coordd/locksmith/line"
)

// index is a directory with a package index and its downloads.
type index string

// systemIndex is the package manager's own index, which other programs refresh too.
const systemIndex index = ""

// manager is apt or dnf. Only repair, removeKernels, upgrade and autoremove change packages.
type manager interface {
	// configure writes the files that the operator's options need. It precedes all other calls of a step.
	configure(ctx context.Context) error
	// refresh fills an index from the repositories. It fails if one of them does not answer, unless the update does not depend
	// on that one: then it returns a warning.
	refresh(ctx context.Context, in index) (warning string, err error)
	// resolve returns what upgrade would do. Both leave out the updates that cannot be installed.
	resolve(ctx context.Context, in index) (plan, error)
	download(ctx context.Context, in index) error
	// available returns all versions that an index has of the named packages.
	available(ctx context.Context, in index, names []string) ([]pkg, error)
	compareVersions(a, b string) int

	// isInterrupted reports whether an earlier run has left packages half installed.
	isInterrupted(ctx context.Context) (bool, error)
	// repair does the part of finishing an interrupted run that needs no repository. upgrade does the rest.
	repair(ctx context.Context) error
	removeKernels(ctx context.Context) ([]pkg, error)
	upgrade(ctx context.Context, in index) error
	// autoremove removes all unused packages if the operator's options ask for that.
	autoremove(ctx context.Context) error
}

// pkg is a version of a package.
type pkg struct {
	Name    string `json:"name"` // apt adds a colon and the architecture, if that is foreign
	Version string `json:"version"`
}

// plan is what an upgrade would do.
type plan struct {
	install       []pkg
	keptBack      []pkg // on purpose: by a hold, a pin or an exclusion
	uninstallable []pkg // they lack a dependency, or need a removal

	// Only apt with --security sets the other fields.

	needs     map[pkg][]pkg // the ordinary updates with which an uninstallable one could be installed
	outranked []pkg         // security updates that lose against the default release, or against a pin for all packages
	pinned    []pkg         // of install: the operator's pins choose them, and they are not the latest security updates
}

// describe returns packages as reports name them.
func describe(packages []pkg) []string {
	var all []string
	for _, p := range packages {
		name, _, _ := strings.Cut(p.Name, ":")
		all = append(all, name+" "+p.Version)
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// summary names the first packages of a list, for a message.
func summary(packages []pkg) string { return line.Few(describe(packages), ", ", 5) }

func names(packages []pkg) []string {
	var all []string
	for _, p := range packages {
		all = append(all, p.Name)
	}
	return all
}

// without returns the elements of all that are not in some.
func without[T comparable](all, some []T) []T {
	return slices.DeleteFunc(slices.Clone(all), func(element T) bool { return slices.Contains(some, element) })
}

// maxMessage is the length in bytes of an error or a warning in a report.
const maxMessage = 600

var urlSecrets = regexp.MustCompile(`(://)(?:[^/\s]*@)?([^?\s]*)(?:\?\S*)?`)

// message returns a text for a report. Reports go to the store, so URLs lose their passwords and queries.
func message(text string) string {
	return line.Of(urlSecrets.ReplaceAllString(text, "$1$2"), maxMessage)
}

// worker takes one step.
type worker struct {
	runner  *runner
	manager manager
	report  pkgmanager.Report

	lastPlan plan
	pinned   []pkg // by the plan before the installation
}

// Prepare takes the step Record or Download, as the agent has requested. It changes no package.
func Prepare(ctx context.Context, managerName string, options []string, log io.Writer) error {
	w, err := newWorker(ctx, managerName, options, &runner{log: log, lockTimeout: prepareLockTimeout})
	if err != nil {
		return err
	}
	return w.answer(ctx, pkgmanager.PrepareMailbox(pkgmanager.RunDir), w.prepare)
}

// Install takes the step Install. Without a request, it installs the newest versions. The end of ctx does not interrupt it.
func Install(ctx context.Context, managerName string, options []string, log io.Writer) error {
	ctx = context.WithoutCancel(ctx)
	w, err := newWorker(ctx, managerName, options, &runner{log: log})
	if err != nil {
		return err
	}
	return w.answer(ctx, pkgmanager.InstallMailbox(pkgmanager.RunDir), func(ctx context.Context) error {
		if w.report.AgentJudges {
			return w.install(ctx)
		}
		return w.installAndJudge(ctx)
	})
}

func newWorker(ctx context.Context, managerName string, options []string, r *runner) (*worker, error) {
	switch managerName {
	case "apt":
		r.locks = []string{"/var/lib/apt/lists/lock", "/var/cache/apt/archives/lock"}
		return &worker{runner: r, manager: &apt{runner: r, options: sortAptOptions(options)}}, nil
	case "dnf":
		lock, err := r.query(ctx, "rpm", "--eval", "%{_rpmlock_path}")
		if err != nil {
			return nil, err
		}
		r.locks = []string{strings.TrimSpace(lock)}
		return &worker{runner: r, manager: &dnf{runner: r, options: sortDNFOptions(options)}}, nil
	}
	return nil, fmt.Errorf("the package manager is %.80q, but must be apt or dnf", managerName)
}

// answer takes the request of a mailbox, runs a step, and leaves the report.
func (w *worker) answer(ctx context.Context, mailbox pkgmanager.Mailbox, step func(context.Context) error) error {
	request, err := mailbox.TakeRequest()
	if err != nil {
		return err
	}
	w.report = pkgmanager.Report{Request: request, Outcome: pkgmanager.Succeeded}
	err = w.exclusively(ctx, step)
	w.reportPlan()
	if err != nil {
		w.report.Outcome = pkgmanager.Failed
		w.report.Error = message(err.Error())
	}
	if _, isGone := errors.AsType[goneError](err); isGone {
		w.report.Outcome = pkgmanager.Gone
	}
	if running, err := runningKernel(); err == nil {
		w.report.NewKernel = newKernel(os.DirFS("/"), running)
	}
	return errors.Join(err, mailbox.PutReport(w.report))
}

// warn reports an error that does not fail the step.
func (w *worker) warn(what string, err error) {
	if err == nil {
		return
	}
	w.addWarning(what + ": " + err.Error())
}

// addWarning ignores an empty text.
func (w *worker) addWarning(text string) {
	if text == "" {
		return
	}
	warning := message(text)
	w.report.Warnings = append(w.report.Warnings, warning)
	fmt.Fprintln(w.runner.log, "Warning:", warning)
}

// reportPlan names the updates that the last plan has left out, and those that pins have let in.
func (w *worker) reportPlan() {
	w.report.Uninstallable = describe(slices.Concat(w.lastPlan.uninstallable, w.lastPlan.outranked))

	var broken []pkg
	var dependent []string
	for _, p := range w.lastPlan.uninstallable {
		if needs := w.lastPlan.needs[p]; len(needs) > 0 {
			dependent = append(dependent, summary([]pkg{p})+" needs "+summary(needs))
		} else {
			broken = append(broken, p)
		}
	}

	if len(broken) > 0 {
		w.addWarning("these updates cannot be installed, because they need a missing package or a removal: " +
			strings.Join(describe(broken), ", "))
	}
	if len(dependent) > 0 {
		w.addWarning("these security updates are left out, because they need ordinary updates: " + strings.Join(dependent, "; "))
	}
	if outranked := w.lastPlan.outranked; len(outranked) > 0 {
		w.addWarning("APT::Default-Release or a pin for all packages prefers another repository to these security updates; " +
			"give the security repository at least the same priority: " + strings.Join(describe(outranked), ", "))
	}
	if len(w.pinned) > 0 {
		w.addWarning("in spite of --security, your pins or apt's default release choose " + strings.Join(describe(w.pinned), ", "))
	}
}

// logList writes a whole list of the report to the log, because the status of a rollout shows only its beginning.
func (w *worker) logList(title string, list []string) {
	if len(list) > 0 {
		fmt.Fprintf(w.runner.log, "%s: %s\n", title, strings.Join(list, ", "))
	}
}

// resolve returns the packages to install, and puts the plan into the report.
func (w *worker) resolve(ctx context.Context, in index) ([]pkg, error) {
	p, err := w.manager.resolve(ctx, in)
	if err != nil {
		return nil, err
	}
	w.report.Packages = describe(p.install)
	w.report.KeptBack = describe(p.keptBack)
	w.lastPlan = p
	w.pinned = p.pinned
	w.logList("To install", w.report.Packages)
	w.logList("Kept back", w.report.KeptBack)
	return p.install, nil
}
