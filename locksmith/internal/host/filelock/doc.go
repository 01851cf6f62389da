// Package filelock takes the locks on files that keep two of our processes apart, and looks at those of package managers.
//
// A package lock is one that dpkg, rpm, apt or dnf holds while it works. This package never takes one.
package filelock
