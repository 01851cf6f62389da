// Package isolate runs a program in its own Linux namespaces. When the program ends, the kernel ends all
// processes that it started and unmounts everything that it mounted.
package isolate

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"syscall"
)

// Variable is set in the environment of a program that [Enter] started, and of its children.
const Variable = "COORDD_ISOLATED"

// Lacking returns an error unless this process is root and finds the devices and the programs of the Debian packages.
func Lacking(devices, programs []string, packages string) error {
	if os.Geteuid() != 0 {
		return errors.New("only root can make namespaces and mount file systems")
	}
	for _, device := range devices {
		if _, err := os.Stat(device); err != nil {
			return err
		}
	}
	for _, program := range programs {
		if _, err := exec.LookPath(program); err != nil {
			return fmt.Errorf("%w; apt-get install %s", err, packages)
		}
	}
	return nil
}

// Run runs the calling program again in its own namespaces, which enter chooses, and calls run there. It returns the exit
// code in both programs. Call it on the main goroutine.
func Run(enter, run func() (code int, err error)) int {
	step := enter
	if os.Getenv(Variable) != "" {
		step = func() (int, error) { return runInside(run) }
	}
	code, err := step()
	if err != nil {
		fmt.Fprintln(os.Stderr, "isolate:", err)
		return 1
	}
	return code
}

// runInside prepares the new namespaces, and calls run.
func runInside(run func() (int, error)) (code int, err error) {
	if err := syscall.Mount("", "/", "", syscall.MS_REC|syscall.MS_PRIVATE, ""); err != nil {
		return 0, fmt.Errorf("keep mounts private: %w", err)
	}
	if err := syscall.Mount("proc", "/proc", "proc", 0, ""); err != nil {
		return 0, fmt.Errorf("mount /proc: %w", err)
	}
	return run()
}

// Enter runs the calling program again with the same arguments, in the namespaces that attr names, and
// returns its exit code. The new program is killed when the caller ends. Only root may call Enter, within [Run].
func Enter(attr *syscall.SysProcAttr) (code int, err error) {
	runtime.LockOSThread() // the child is killed when the thread that started it ends
	attr.Pdeathsig = syscall.SIGKILL
	cmd := exec.Command("/proc/self/exe", os.Args[1:]...)
	cmd.Args[0] = os.Args[0]
	cmd.Env = append(os.Environ(), Variable+"=1")
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	cmd.SysProcAttr = attr
	if err := cmd.Start(); err != nil {
		return 0, fmt.Errorf("enter namespaces: %w", err)
	}
	if cmd.Wait() != nil {
		return max(cmd.ProcessState.ExitCode(), 1), nil // the code is -1 if it was killed
	}
	return 0, nil
}
