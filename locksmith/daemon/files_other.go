//go:build !unix

package daemon

import "errors"

// No agent runs here, but locksmithctl imports this package through package app.

const noFollow = 0

func makePrivate(uintptr) error { return errors.ErrUnsupported }
