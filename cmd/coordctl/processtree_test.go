package main

import (
	"fmt"
	"os"
	"os/exec"
	"syscall"
)

// A descendant prints its kind and its ID, and lives until descriptor 3 reaches its end.
const (
	descendantBody = `(echo "$0=$$"; read x <&3) & wait`
	obeysTERM      = `trap 'echo "$0 got TERM"; exit' TERM; ` + descendantBody
)

var descendantKinds = map[string]struct {
	script string
	attr   syscall.SysProcAttr
}{
	"own group":    {obeysTERM, syscall.SysProcAttr{Setpgid: true}},
	"own session":  {obeysTERM, syscall.SysProcAttr{Setsid: true}},
	"double fork":  {`sh -c "$1" "$0" &`, syscall.SysProcAttr{Setsid: true}},
	"ignores TERM": {`trap '' TERM; ` + descendantBody, syscall.SysProcAttr{Setpgid: true}},
}

// processTree is a program. It starts a descendant of each kind, and exits with 7 when descriptor 4 reaches its end.
func processTree() {
	for kind, d := range descendantKinds {
		c := exec.Command("sh", "-c", d.script, kind, obeysTERM)
		c.Stdout, c.SysProcAttr = os.Stdout, &d.attr
		if err := c.Start(); err != nil {
			panic(err)
		}
	}
	fmt.Printf("supervisor=%d\n", os.Getppid())
	_, _ = os.NewFile(4, "gate").Read(make([]byte, 1)) // fails at the end
	os.Exit(7)
}
