// Package pkgmanager is the contract between the agent and the shipped units that run apt and dnf.
//
// An update has three steps. [Record] and [Download] prepare it while the machine serves, in locksmith-prepare@.service.
// [Install] changes the drained machine, in locksmith-apt-upgrade.service or locksmith-dnf-upgrade.service. For each step
// the agent leaves a [Request], and the unit leaves a [Report]. [Unit] is the agent's side, and package worker the units'.
//
// An update can replace the agent, so the two sides can be of different releases: only add fields.
package pkgmanager

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
)

// Step is a part of an update.
type Step string

const (
	// Record refreshes the package index, keeps a copy, and resolves the update. A machine has one record. If that has
	// the ID of the request already, its versions stay.
	Record Step = "record"
	// Download fetches the recorded versions, and checks that the repository has not withdrawn any. It can be repeated.
	Download Step = "download"
	// Install installs the recorded versions or, without an ID, the newest.
	Install Step = "install"
)

// Request asks a unit for a step.
type Request struct {
	ID   string `json:"id"` // of the record
	Step Step   `json:"step"`

	// AgentJudges says that the agent checks the daemons after Install. Otherwise the unit does.
	AgentJudges bool `json:"agent_judges,omitempty"`
}

// Outcome is how a step has ended.
type Outcome string

// The outcomes.
const (
	Running   Outcome = "running"
	Succeeded Outcome = "succeeded"
	Failed    Outcome = "failed" // the same request may succeed later
	Gone      Outcome = "gone"   // the recorded versions cannot be installed; only a new record helps
)

// Report is the result of a step. A package is a name, a space and a version, as in package update.
type Report struct {
	Request
	Outcome Outcome `json:"outcome"`
	Error   string  `json:"error,omitempty"` // one line, in the package manager's own words if it has failed

	Interrupted bool     `json:"interrupted,omitempty"` // Install must repair an earlier run, so Packages is unknown
	Packages    []string `json:"packages,omitempty"`    // to install
	KeptBack    []string `json:"kept_back,omitempty"`   // packages that holds, pins, excludes or phasing leave out
	NewKernel   string   `json:"new_kernel,omitempty"`  // the newest installed kernel, if the machine runs another
	Warnings    []string `json:"warnings,omitempty"`

	// Uninstallable lists the updates that are left out although the operator does not keep them back. Warnings names them too.
	Uninstallable []string `json:"uninstallable,omitempty"`

	// OldCode lists the services that use replaced files: after Install, and after a Download with no packages.
	OldCode []string `json:"old_code,omitempty"`

	// Only Install sets the other fields.

	KeptConfigs    []string `json:"kept_configs,omitempty"` // edited files whose new version was put beside them
	Restarted      []string `json:"restarted,omitempty"`    // services that the update has restarted; only earlier releases tell
	RemovedKernels []string `json:"removed_kernels,omitempty"`
}

// RunDir holds requests and reports, so none outlasts a boot. Root acts on these files, and /run/locksmith can
// belong to another user.
const RunDir = "/run/locksmith-upgrade"

// Mailbox holds one request and its report. Its value is the common beginning of their paths. The agent uses a mailbox
// only while the unit does not run.
type Mailbox string

// PrepareMailbox returns the mailbox of the unit that prepares.
func PrepareMailbox(dir string) Mailbox { return Mailbox(filepath.Join(dir, "prepare")) }

// InstallMailbox returns the mailbox of the unit that installs.
func InstallMailbox(dir string) Mailbox { return Mailbox(filepath.Join(dir, "install")) }

func (m Mailbox) requestFile() string { return string(m) + "-request.json" }

func (m Mailbox) reportFile() string { return string(m) + "-report.json" }

func (m Mailbox) putRequest(request Request) error {
	if err := os.Remove(m.reportFile()); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return writeJSON(m.requestFile(), request)
}

// TakeRequest returns the request and removes it, so that it cannot apply to a later run. If there is none, the result is zero.
func (m Mailbox) TakeRequest() (Request, error) {
	request, err := readJSON[Request](m.requestFile())
	if errors.Is(err, fs.ErrNotExist) {
		return Request{}, nil
	}
	return request, errors.Join(err, os.Remove(m.requestFile()))
}

// PutReport answers the request.
func (m Mailbox) PutReport(report Report) error { return writeJSON(m.reportFile(), report) }

func readJSON[T Request | Report](path string) (T, error) {
	var value T
	text, err := os.ReadFile(path)
	if err != nil {
		return value, err
	}
	err = json.Unmarshal(text, &value)
	return value, err
}

func writeJSON[T Request | Report](path string, value T) error {
	text, err := json.Marshal(value)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return os.WriteFile(path, text, 0o600)
}
