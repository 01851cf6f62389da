//go:build long

package machines_test

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/internal/machines"
	"github.com/coordd/coordd/e2e/testenv"
)

const (
	changingSettings = `machine: {group: web, %s}
rollouts: {update: locksmith-apt-upgrade.service}
health: {stable_for: 1s}
poll: 500ms
`
	agentJournal = "/var/lib/locksmith/machine"

	// deadNight is long enough for the monitor, which records every 30 seconds why an update stands still.
	deadNight = "[Service]\nEnvironment=NIGHT_LENGTH=70s\n"
)

// changingFleet has a server and three ephemeral machines in a group with the default policy. Another machine runs the store,
// serves the repository and starts the nights.
type changingFleet struct {
	*night
	store, server     *machines.Machine
	lab, spot1, spot2 *machines.Machine

	credentials string // an archive
	version     int    // the newest of the package site
}

// TestPatchNightsWhileMachinesComeAndGo runs five nights in which no operator acts. The lab machine is on only by day.
func TestPatchNightsWhileMachinesComeAndGo(t *testing.T) {
	f := newChangingFleet(t)

	// The first spot instance vanishes without a word, so the night begins with it.
	f.spot1.PowerCut()
	f.goodNight(f.server)

	f.launch(f.spot2, "ephemeral: true")
	f.goodNight(f.server, f.spot2)

	f.nightWithoutRepository()
	f.goodNight(f.server, f.spot2)

	f.endProbation(f.spot2)
	f.switchOff(f.spot2)
	f.goodNight(f.server)

	f.sh(f.lab, hasVersion("site", 1))
	f.expect(f.sh(f.store, "locksmithctl plan --group web"), "2 idle")

	behind := f.sh(f.store, "locksmithctl updates --group web")
	t.Log(behind)
	f.expect(strings.Join(strings.Fields(behind), " "), "1 of 2 fully updated", "lab up never")
}

func newChangingFleet(t *testing.T) *changingFleet {
	testenv.Need(t, lacking)
	testenv.NeedProgram(t, "nginx")
	f := &changingFleet{night: &night{rollout: &rollout{T: t, Fleet: newFleet(t)}}}
	status, packages := debian(t), buildPackages(t)
	add := func(name string) *machines.Machine { return f.Add(guideMachine(t, name, status, packages)) }
	f.store, f.server = add("store"), add("server")
	f.lab, f.spot1, f.spot2 = add("lab"), add("spot1"), add("spot2")

	f.switchOn(f.store)
	f.sh(f.store, `mkdir /var/lib/dpkg/updates; dpkg --install /opt/coordd.deb /opt/locksmith.deb; coordctl secret new /etc/coordd/secret
		printf 'COORDD_JOIN=`+f.store.IP+`\nCOORDD_SECRET_FILE=/etc/coordd/secret\n' >/etc/coordd/coordd.env; systemctl enable --now coordd`)
	f.await(f.store, "coordctl status | grep '1 of 1 voter'")
	f.sh(f.store, "coordctl credentials new fleet --role reboots --dir /root/credentials")
	f.credentials = f.sh(f.store, "tar -C /root -c credentials")

	f.store.WriteFile("/etc/mirror.conf", strings.Replace(mirrorConfig, "127.0.0.1", f.store.IP, 1))
	f.store.WriteFile("/etc/systemd/system/mirror.service", mirrorUnit)
	f.sh(f.store, "mkdir -p "+repository+"; systemctl start mirror")
	f.publish()

	f.launch(f.server, "stage: 0")
	f.launch(f.lab, "ephemeral: true")
	f.launch(f.spot1, "ephemeral: true")
	return f
}

// launch boots a new machine, and installs the agent and the newest site. role is its setting below "machine".
func (f *changingFleet) launch(m *machines.Machine, role string) {
	f.switchOn(m)
	f.sh(m, "mkdir /var/lib/dpkg/updates; dpkg --install /opt/locksmith.deb")
	createAptRepository(f.T, m)
	m.WriteFile("/etc/apt/sources.list", "deb [trusted=yes] http://"+f.store.IP+":8080/ ./\n")
	m.WriteFile("/etc/apt/apt.conf.d/retries", `Acquire::Retries "0";`+"\n")
	m.WriteFile("/root/credentials.tar", f.credentials)
	m.WriteFile(agentSettings, fmt.Sprintf(changingSettings, role))
	f.sh(m, "apt-get update; apt-get --yes install site; tar -C /etc/locksmith -xf /root/credentials.tar; systemctl enable --now locksmithd")
	f.awaitIdle(m)
}

func (f *changingFleet) switchOn(m *machines.Machine) {
	boots := len(m.Boots())
	m.Start()
	m.WaitBoots(harness.WithTimeout(f.T, rolloutTime), boots+1)
}

func (f *changingFleet) switchOff(m *machines.Machine) {
	execute(f.T, m, "systemctl", "--no-block", "poweroff")
	m.WaitEnd(harness.WithTimeout(f.T, rolloutTime))
}

func (f *changingFleet) awaitIdle(m *machines.Machine) {
	f.Helper()
	f.await(f.store, "locksmithctl plan --group web --all | grep -E '^"+m.Name+" .* idle'")
}

// publish offers the next version of the package site.
func (f *changingFleet) publish() {
	f.version++
	publishDeb(f.T, f.store, deb{name: "site", version: strconv.Itoa(f.version)})
}

// runNight starts the unit of the timer with a new package on offer. It returns the rollout's status of the next morning.
func (f *changingFleet) runNight() string {
	f.Helper()
	f.publish()
	f.switchOff(f.lab)
	f.sh(f.store, "systemctl daemon-reload; systemctl start "+nightService)
	f.await(f.store, showUpdate+" | tee /dev/stderr | grep -E '^(DONE|EXPIRED)'")

	f.switchOn(f.lab)
	f.awaitIdle(f.lab)
	status := f.sh(f.store, showUpdate+" || true")
	f.Log(status)
	return status
}

// goodNight expects that a night patches these machines, waits for no other, and leaves no problem.
func (f *changingFleet) goodNight(patched ...*machines.Machine) {
	f.Helper()
	f.expect(f.runNight(), fmt.Sprintf("DONE: %d of %[1]d done", len(patched)))
	for _, m := range patched {
		f.sh(m, hasVersion("site", f.version))
	}
	f.await(f.store, "coordctl status machines; coordctl status rollouts")
}

// nightWithoutRepository expects the cause in the status, although the repository is back by the morning.
func (f *changingFleet) nightWithoutRepository() {
	f.store.WriteFile(nightDropIn, deadNight)
	f.sh(f.store, "touch "+mirrorIsDown)
	f.expect(f.runNight(), "EXPIRED: 0 of 2 done")
	f.sh(f.store, "rm "+mirrorIsDown+" "+nightDropIn)

	status := f.sh(f.store, "! coordctl status --all")
	f.Log(status)
	f.expect(strings.Join(strings.Fields(status), " "), "update_expired", "server: apt-get", "503 Service") // it wraps its lines
}

// endProbation lets a day pass since the last update of a machine. If it vanished right after the update, the fleet would stop.
func (f *changingFleet) endProbation(m *machines.Machine) {
	entry := "coordctl get --prefix --print-value-only " + slotsPrefix + " | grep '\"hostname\":\"" + m.Name + "\"' | grep on_probation"
	f.sh(f.store, entry)
	f.await(m, `grep '"back":' `+agentJournal)
	f.sh(m, `systemctl stop locksmithd
		sed -i "s/\"back\":\"[^\"]*/\"back\":\"$(date -u -d yesterday +%FT%TZ)/" `+agentJournal+`
		systemctl start locksmithd`)
	f.awaitIdle(m)
	f.await(f.store, "! "+entry)
}
