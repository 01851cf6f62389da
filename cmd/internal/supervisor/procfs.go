//go:build unix

package supervisor

import (
	"errors"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

// hasProcfs reports whether /proc is mounted, and belongs to this process's PID namespace.
func hasProcfs() bool {
	self, err := os.Readlink("/proc/self")
	return err == nil && self == strconv.Itoa(os.Getpid())
}

// mayInclude reports whether a listing has a matching process, or may have missed one: with the mount option hidepid,
// /proc hides the processes of other users, such as init and sudo.
func mayInclude(listing []Process, matches func(Process) bool) bool {
	_, seesInit := readProcess(1)
	return !seesInit || slices.ContainsFunc(listing, matches)
}

// descendants lists those of this process, parents first, without the subtrees of except. It reads all processes,
// because not every kernel lists children. It can miss a process that starts, or whose parent ends, meanwhile.
func descendants(except []Process) []Process {
	entries, _ := os.ReadDir("/proc") // after an error, the entries that were read still count
	children := map[int][]Process{}
	for _, entry := range entries {
		pid, err := strconv.Atoi(entry.Name())
		if err != nil || pid == os.Getpid() {
			continue
		}
		if p, ok := readProcess(pid); ok && !slices.ContainsFunc(except, p.is) {
			children[p.parent] = append(children[p.parent], p)
		}
	}
	found := children[os.Getpid()]
	for i := 0; i < len(found); i++ {
		found = append(found, children[found[i].PID]...)
	}
	return found
}

func readProcess(pid int) (p Process, ok bool) {
	stat, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	if err != nil {
		return Process{}, false
	}
	return parseStat(pid, string(stat))
}

// parseStat parses the format of proc_pid_stat(5). The name stands in parentheses, and may contain any character.
func parseStat(pid int, stat string) (p Process, ok bool) {
	const stateField, parentField, groupField, startField, ignoredField = 0, 1, 2, 19, 30 // after the name
	begin, end := strings.IndexByte(stat, '('), strings.LastIndexByte(stat, ')')
	fields := strings.Fields(stat[end+1:])
	if begin < 0 || end < begin || len(fields) <= ignoredField {
		return Process{}, false
	}
	p = Process{PID: pid, Name: stat[begin+1 : end], zombie: fields[stateField] == "Z", stopped: fields[stateField] == "T"}
	var parentErr, groupErr, startErr error
	p.parent, parentErr = strconv.Atoi(fields[parentField])
	p.group, groupErr = strconv.Atoi(fields[groupField])
	p.startTicks, startErr = strconv.ParseUint(fields[startField], 10, 64)
	ignored, ignoredErr := strconv.ParseUint(fields[ignoredField], 10, 64)
	p.ignored = signalSet(ignored)
	return p, errors.Join(parentErr, groupErr, startErr, ignoredErr) == nil
}

func (p Process) is(other Process) bool {
	return p.PID == other.PID && p.startTicks == other.startTicks
}

// signal sends a signal to the process, but not to a later one with its ID. The handle is a pidfd where the kernel has
// them, so the check holds until the signal is sent.
func (p Process) signal(s syscall.Signal) {
	handle, _ := os.FindProcess(p.PID) // never fails on Unix
	if current, ok := readProcess(p.PID); ok && p.is(current) {
		_ = handle.Signal(s) // fails if the process has ended, or is another user's
	}
	_ = handle.Release() // never fails on Unix
}

func (p Process) killable() bool { return !errors.Is(syscall.Kill(p.PID, 0), syscall.EPERM) }
