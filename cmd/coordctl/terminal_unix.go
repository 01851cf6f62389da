//go:build unix

package main

import (
	"os"

	"golang.org/x/sys/unix"
)

// hideTyping turns off a terminal's echo, line editing and signals until restore is called. Ctrl-C then arrives as a
// character, so that it cannot end the process before the terminal is restored.
func hideTyping(terminal *os.File) (restore func(), err error) {
	fd := int(terminal.Fd())
	before, err := unix.IoctlGetTermios(fd, getTermios)
	if err != nil {
		return nil, err
	}
	hidden := *before
	hidden.Lflag &^= unix.ECHO | unix.ICANON | unix.ISIG
	hidden.Iflag |= unix.ICRNL
	if err := unix.IoctlSetTermios(fd, setTermios, &hidden); err != nil {
		return nil, err
	}
	return func() { unix.IoctlSetTermios(fd, setTermios, before) }, nil
}
