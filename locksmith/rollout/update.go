package rollout

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/line"
)

// Update is what the update of one machine has done.
type Update struct {
	Unit     string       `json:"unit"`
	Result   UpdateResult `json:"result"`
	Rebooted bool         `json:"rebooted"` // the machine has booted since the update began

	Packages *Packages `json:"packages,omitempty"` // installed or upgraded; nil: unknown
	Untried  Packages  `json:"untried,omitzero"`   // of those: no machine of an earlier stage has run the version

	Findings
}

// Findings is what an update has left for a person to look at. None of it fails the update.
// Except for OnStandby and Warnings, only the shipped units report findings.
type Findings struct {
	KeptBack    Packages `json:"kept_back,omitzero"`    // packages that the operator keeps back on purpose
	KeptConfigs Packages `json:"kept_configs,omitzero"` // changed configuration files that a package would have replaced
	OldCode     Packages `json:"old_code,omitzero"`     // services that still run replaced code; a reboot empties the list
	NewKernel   string   `json:"new_kernel,omitempty"`  // is installed, and the machine does not run it
	OnStandby   Packages `json:"on_standby,omitzero"`   // elected services that a canary does not run after its update
	Warnings    []string `json:"warnings,omitempty"`
}

// Preparation is what a machine has found out about its update while it serves.
type Preparation struct {
	Planned *Packages `json:"planned,omitempty"` // the recorded versions that the machine will install; nil: unknown
	Untried Packages  `json:"untried,omitzero"`  // as in [Update]; known when the earlier stages are done

	// RecordedLate is the time of a record that has failed at first, or was made after [Rollout.RecordedBy].
	RecordedLate time.Time `json:"recorded_late,omitzero"`

	Error        string    `json:"error,omitempty"` // of the package manager; the machine tries again
	FailingSince time.Time `json:"failing_since,omitzero"`
}

// UpdateResult is how an update has ended. It also fails if the machine is not healthy in time.
type UpdateResult string

// The results.
const (
	UpdateRuns        UpdateResult = "running"
	UpdateFailed      UpdateResult = "failed"
	UpdateSucceeded   UpdateResult = "succeeded"
	UpdateNeedsReboot UpdateResult = "needs-reboot" // it has succeeded, and the machine has yet to reboot for it
)

// Packages counts versions of packages, and names some. [Findings] also uses it for files and services.
type Packages struct {
	Count int      `json:"count"`
	First []string `json:"first,omitempty"` // each is a name, a space and a version
}

const maxPackagesNamed = 20

// PackagesOf returns the summary of a list.
func PackagesOf(all []string) Packages {
	p := Packages{Count: len(all)}
	for _, name := range all[:min(len(all), maxPackagesNamed)] {
		p.First = append(p.First, line.Of(name, maxText))
	}
	return p
}

// String returns a text such as "curl 7.88.1-10, libcurl4 7.88.1-10 and 3 more".
func (p Packages) String() string {
	text := strings.Join(p.First, ", ")
	if more := p.Count - len(p.First); more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	return text
}

func (s *Store) triedKey(id string, stage int) string {
	return fmt.Sprintf("%spackages/%02d", s.reports(id), stage)
}

// digest is short, because a machine has thousands of packages.
func digest(version string) string {
	sum := sha256.Sum256([]byte(version))
	return hex.EncodeToString(sum[:8])
}

// AddTried tells later stages which versions of packages a healthy machine runs. Its stage has one key, with a digest on each line.
// So machines that are alike write nothing.
func (in *Inbox) AddTried(ctx context.Context, a *Assignment, installed []string) error {
	var digests []string
	for _, version := range installed {
		digests = append(digests, digest(version))
	}
	return in.addLines(ctx, a, in.store.triedKey(a.Rollout.ID, a.Target.Stage), digests)
}

// Untried returns those versions of packages that no machine of an earlier stage of the rollout has added with AddTried.
func (in *Inbox) Untried(ctx context.Context, a *Assignment, versions []string) ([]string, error) {
	s, id := in.store, a.Rollout.ID
	resp, err := s.read(ctx, clientv3.OpGet(s.triedKey(id, 0), clientv3.WithRange(s.triedKey(id, a.Target.Stage))))
	if err != nil {
		return nil, err
	}
	tried := map[string]bool{}
	for _, kv := range found(resp, 0) {
		for sum := range strings.FieldsSeq(string(kv.Value)) {
			tried[sum] = true
		}
	}
	return slices.DeleteFunc(slices.Clone(versions), func(version string) bool { return tried[digest(version)] }), nil
}
