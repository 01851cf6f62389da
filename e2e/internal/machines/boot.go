package machines

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
)

const (
	rebootCode = 133      // exit code of systemd-nspawn when its machine reboots
	byReboot   = "reboot" // detail of the event then
)

// Start boots the machine, which must be off. It boots again after each reboot.
func (m *Machine) Start() {
	hosts := "127.0.0.1 localhost\n"
	for _, other := range m.Fleet.Machines {
		hosts += other.IP + " " + other.Name + "\n"
	}
	m.WriteFile("/etc/hosts", hosts)
	m.running.Wait()
	m.stay = false // nothing else uses it while the machine is off
	cmd, err := m.powerOn()
	m.running.Go(func() {
		for (cmd != nil || err != nil) && m.awaitEnd(cmd, err) == byReboot {
			cmd, err = m.powerOn()
		}
	})
}

// awaitEnd waits for the end of a machine that powerOn has started, and returns how it has ended.
func (m *Machine) awaitEnd(cmd *exec.Cmd, err error) (how string) {
	rebooted := false
	if err == nil {
		err = cmd.Wait()
		rebooted = cmd.ProcessState.ExitCode() == rebootCode
	}
	// The kernel removes the interface of a killed machine with a delay, and the next boot would find its name in use.
	_ = ip("link del " + m.cable()) // fails if the kernel was faster
	err = errors.Join(err, removeGroup(m.Group()))
	switch {
	case rebooted:
		how = byReboot
	case err != nil:
		how = err.Error()
	default:
		how = "power off"
	}
	m.Fleet.record(m.Name, Ended, how)
	return how
}

// powerOn starts the machine in its own control group. It returns no command if the machine must stay off.
func (m *Machine) powerOn() (cmd *exec.Cmd, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.stay {
		return nil, nil
	}
	m.Fleet.record(m.Name, Booting, "")
	log, err := os.OpenFile(filepath.Join(m.Fleet.Logs, m.Name+".console"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
	if err != nil {
		return nil, err
	}
	defer log.Close()
	group, err := newGroup(m.Group())
	if err != nil {
		return nil, err
	}
	defer group.Close()
	args := []string{
		"--quiet", "--boot", "--register=no", "--keep-unit", "--console=pipe",
		"--directory=" + m.path(), "--machine=" + m.Name, "--network-bridge=" + bridge,
		"--link-journal=no", "--resolv-conf=off", "--timezone=off",
	}
	for inside, outside := range m.spec.Programs {
		args = append(args, "--bind-ro="+outside+":"+inside)
	}
	for inside, outside := range m.spec.Volumes {
		args = append(args, "--bind="+outside+":"+inside)
	}
	cmd = exec.Command("systemd-nspawn", args...)
	cmd.Stdout, cmd.Stderr = log, log
	cmd.SysProcAttr = &syscall.SysProcAttr{UseCgroupFD: true, CgroupFD: int(group.Fd()), Setpgid: true}
	return cmd, cmd.Start()
}

// StayOff keeps the machine off after its next end, even after a reboot, until Start is called.
func (m *Machine) StayOff() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.stay = true
}

// PowerCut cuts the machine's power. It first cuts the network, so that other machines get no message. The
// machine stays off until Start is called.
func (m *Machine) PowerCut() {
	m.Fleet.record(m.Name, Cut, "")
	_ = ip("link set " + m.cable() + " down") // fails if the machine is off
	m.kill()
}

// kill kills the machine, if it is on, and waits for its end. The machine stays off.
func (m *Machine) kill() {
	m.StayOff()
	m.Fleet.check(killGroup(m.Group()))
	m.running.Wait()
}
