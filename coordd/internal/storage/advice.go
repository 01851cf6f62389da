package storage

import (
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/coordd/coordd/coordd/internal/cluster/identity"
	"github.com/coordd/coordd/recipes/input"
)

// The settings and the restart of the packaged unit.
const (
	unitSettings = "/etc/coordd/coordd.env"
	unitRestart  = "systemctl restart coordd"
)

// inPod reports whether the member runs in Kubernetes, where it has neither that unit nor a shell.
func inPod() bool { return os.Getenv("KUBERNETES_SERVICE_HOST") != "" }

// explainWait returns the reason of a member that waits, and what an operator can do.
func (s *Storage) explainWait(d identity.Decision) string {
	why := d.Why
	if d.Obstacle != nil {
		why += ". " + s.Advise(*d.Obstacle)
	}
	if s.sightings.StaleMovedTo && !identity.IsOnlyVoter(s.Store.Members(), s.MemberID) {
		why += ". " + adviseStaleFlag(identity.ConfirmFlag, "COORDD_MOVED_TO")
	}
	return why
}

// Advise returns the commands with which an operator decides about a sighting. The likelier choice comes first.
func (s *Storage) Advise(seen identity.Sighting) string {
	advice := "This machine waits for your decision, also when the others fall silent. "
	if seen.Kind == identity.TLSFailure {
		advice += "First give all machines the same secret or CAs. "
	}
	if s.mayRunAlone(seen) {
		advice += "If --join names the wrong machines, start this one once without that flag: both clusters then keep their data. "
	}
	switch {
	case s.Store == nil:
		return advice + "To keep that cluster, start its machines, or restore a backup. " +
			"To begin an empty cluster instead, make sure that the old one never runs again, and on each machine that says this, " + s.adviseSetAside(seen)
	case seen.Kind == identity.Replaced:
		return advice + "To give up this data and join the restored cluster, on each machine that says this, " + s.adviseSetAside(seen) + ". " +
			s.compareRevisions(seen) + "To go back to this data and lose the writes since the restore, you need most of the old voters. " +
			"First stop all machines of the restored cluster, also its observers, then move their data away, and start them again. " +
			"If one of them is gone for good, " + adviseOneStart(identity.ConfirmFlag+" "+s.PeerURLs[0], "COORDD_MOVED_TO", s.PeerURLs[0])
	case !identity.IsOnlyVoter(s.Store.Members(), s.MemberID):
		return advice + "If this data is the copy, " + s.adviseSetAside(seen) + ". If it is the original, do that with the copy, and start the other voters. " +
			"If this machine still waits then, " + adviseOneStart(identity.ConfirmFlag+" "+s.PeerURLs[0], "COORDD_MOVED_TO", s.PeerURLs[0])
	}
	return advice + "To give up this data and join the others, " + s.adviseSetAside(seen) + ". " + s.compareRevisions(seen) +
		"To continue with this data and lose that of the others, first stop all other members, then move their data away, and start them again. " +
		"If this machine still waits then, because one of them is gone for good, " + adviseOneStart("--force-new-cluster", "COORDD_FORCE_NEW_CLUSTER", "true")
}

// compareRevisions says what an operator must know before preferring the data of this machine.
func (s *Storage) compareRevisions(seen identity.Sighting) string {
	known := fmt.Sprintf("This data has revision %d", s.Store.RevisionBefore(0)) // without the raise of a restore
	if seen.Revision > 0 {
		known += fmt.Sprintf(", and the other machine had revision %d then", seen.Revision)
	}
	return known + ". A restore or a forced start adds a revision of its own, so equal numbers prove nothing. Before you keep them, compare with `coordctl endpoint status -w fields` on the others, and with your newest backup. "
}

// warnOfDataAside is for a machine that begins an empty cluster. Its operator may have missed that a restore has failed.
func (s *Storage) warnOfDataAside() {
	if aside, err := s.Dir.Aside(s.FS); err == nil && len(aside) > 0 {
		s.Logger.Warn("this machine begins an empty cluster beside data that were put aside. If you meant to restore a backup, "+
			"stop all machines, move their new data away, and repeat the restore", "aside", aside)
	}
}

// adviseSetAside says how to empty this machine.
func (s *Storage) adviseSetAside(seen identity.Sighting) string {
	if inPod() {
		return fmt.Sprintf("delete its volume and its pod: `kubectl delete %s %s`",
			input.ShellWord("pvc/data-"+s.Name), input.ShellWord("pod/"+s.Name))
	}
	return fmt.Sprintf("stop coordd, move its data away, and start it: `systemctl stop coordd && %s && %s`", s.moveAside(seen.At), unitRestart)
}

// moveAside returns the commands that empty a stopped machine. The data stay within their directory, which may be a mount point.
func (s *Storage) moveAside(at time.Time) string {
	aside := input.ShellWord(s.asideDir(at))
	move := fmt.Sprintf("mv %s %s", input.ShellWord(s.Dir.Member()), aside)
	if s.Dir.WAL != "" && s.MemberID != 0 {
		move += fmt.Sprintf(" && mv %s/*.wal %s", input.ShellWord(s.Dir.WAL), aside)
	}
	return move
}

// asideDir returns where moveAside puts the directory of the member.
func (s *Storage) asideDir(at time.Time) string {
	return filepath.Join(s.Dir.Data, "aside-"+at.UTC().Format("20060102T150405Z"))
}

// adviseOneStart says how to give a flag for one start.
func adviseOneStart(flag, variable, value string) string {
	if inPod() {
		return "start this machine once with " + flag
	}
	return fmt.Sprintf("start this machine once with %s: `echo %s >> %s; %s; %s`",
		flag, input.ShellWord(variable+"="+value), unitSettings, unitRestart, restartWithout(variable))
}

// adviseStaleFlag says why a flag has no effect, and how to give it anew. After many refused starts, systemd needs a reset.
func adviseStaleFlag(flag, variable string) string {
	why := flag + " was set before this machine saw that, so it counts only after a start without it"
	if inPod() {
		return why
	}
	return fmt.Sprintf("%s: `systemctl reset-failed coordd; %s`", why, restartWithout(variable))
}

// restartWithout returns the commands that remove a setting. They do not wait for the machine, which may never become ready.
func restartWithout(variable string) string {
	return fmt.Sprintf("sed -i /%s/d %s; %s --no-block", variable, unitSettings, unitRestart)
}
