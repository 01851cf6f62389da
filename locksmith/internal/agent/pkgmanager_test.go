package agent

import (
	"context"
	"fmt"
	"slices"

	"github.com/coordd/coordd/locksmith/internal/host"
	"github.com/coordd/coordd/locksmith/internal/update/pkgmanager"
)

const mirrorError = "503 Service Unavailable"

// repository offers one version of the package site. To withdraw a version, lower the number.
type repository struct {
	version int // 0: there is no update
	isDown  bool
	hangs   bool
}

// simulatedManager is the package manager behind a shipped unit. A step ends when the agent first asks for its report.
type simulatedManager struct {
	repository    *repository // nil: the unit is the operator's own
	installed     int
	isInterrupted bool
	oldCode       []string
	uninstallable []string
	unanswered    error // of systemd

	recordID     string
	recorded     int
	isDownloaded bool

	running      pkgmanager.Request
	installID    string
	installation pkgmanager.Report
}

func (m *simulated) PackageManager(string) host.PackageManager { return &m.update.manager }

func (m *simulatedManager) CanPrepare(context.Context) (bool, error) {
	if m.unanswered != nil {
		return false, m.unanswered
	}
	return m.repository != nil, nil
}

func (m *simulatedManager) Start(_ context.Context, request pkgmanager.Request) error {
	m.running = request
	return nil
}

func (m *simulatedManager) Stop(context.Context) error {
	m.running = pkgmanager.Request{}
	return nil
}

func (m *simulatedManager) Preparation(context.Context) (pkgmanager.Report, error) {
	if m.repository.hangs {
		return pkgmanager.Report{Outcome: pkgmanager.Running}, nil
	}
	report := pkgmanager.Report{Request: m.running, Interrupted: m.isInterrupted, KeptBack: []string{"held"}, OldCode: m.oldCode}
	report.Uninstallable = m.uninstallable
	m.running = pkgmanager.Request{}
	if report.Step == pkgmanager.Record {
		report.Outcome, report.Error = m.record(report.ID)
	} else {
		report.Outcome, report.Error = m.download(report.ID)
	}
	if !m.isInterrupted {
		report.Packages = m.upgradeTo(m.recorded)
	}
	return report, nil
}

func (m *simulatedManager) record(id string) (_ pkgmanager.Outcome, failure string) {
	if id == m.recordID {
		return pkgmanager.Succeeded, ""
	}
	if m.repository.isDown {
		return pkgmanager.Failed, mirrorError
	}
	m.recordID = id
	m.recorded = m.repository.version
	m.isDownloaded = false
	return pkgmanager.Succeeded, ""
}

func (m *simulatedManager) download(id string) (_ pkgmanager.Outcome, failure string) {
	switch {
	case id != m.recordID:
		return pkgmanager.Gone, "the record is lost"
	case m.repository.isDown && !m.isDownloaded:
		return pkgmanager.Failed, mirrorError
	case !m.repository.isDown && m.repository.version < m.recorded:
		return pkgmanager.Gone, "site was withdrawn"
	}
	m.isDownloaded = true
	return pkgmanager.Succeeded, ""
}

func (m *simulatedManager) upgradeTo(version int) []string {
	if version <= m.installed {
		return nil
	}
	return []string{fmt.Sprint("site ", version)}
}

func (m *simulatedManager) RequestInstall(id string) error {
	m.installID = id
	return nil
}

func (m *simulatedManager) isPrepared() bool {
	return m.installID != "" && m.installID == m.recordID && m.isDownloaded && m.running.Step == ""
}

// install adds the recorded version to the packages or, without a preparation, the newest version.
func (m *simulatedManager) install(packages []string) []string {
	if m.repository == nil {
		return packages
	}
	version := m.repository.version
	if m.isPrepared() {
		version = m.recorded
	}
	if upgrade := m.upgradeTo(version); upgrade != nil {
		isReplaced := func(p string) bool { return p == fmt.Sprint("site ", m.installed) }
		packages = append(slices.DeleteFunc(slices.Clone(packages), isReplaced), upgrade...)
	}
	m.installed = max(m.installed, version)
	m.recordID = ""
	return packages
}

func (m *simulatedManager) Installation() (pkgmanager.Report, bool) {
	m.installation.Uninstallable = m.uninstallable
	return m.installation, m.repository != nil
}
