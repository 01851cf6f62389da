package main

import (
	"fmt"
	"log/slog"
	"path/filepath"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// TestDelayExit: only a service that has just started on a full disk waits.
func TestDelayExit(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "notify")
	for _, c := range []struct {
		socket    string
		cause     error
		ran, want time.Duration
	}{
		{socket, syscall.ENOSPC, time.Second, 29 * time.Second},
		{socket, syscall.EDQUOT, time.Second, 29 * time.Second},
		{socket, syscall.ENOSPC, time.Hour, 0},
		{socket, syscall.EIO, time.Second, 0},
		{"", syscall.ENOSPC, time.Second, 0},
	} {
		t.Setenv("NOTIFY_SOCKET", c.socket)
		synctest.Test(t, func(t *testing.T) {
			failed := time.Now()
			delayExit(t.Context(), fmt.Errorf("write: %w", c.cause), failed.Add(-c.ran), slog.New(slog.DiscardHandler))
			if got := time.Since(failed); got != c.want {
				t.Errorf("%v after %v, with the socket %q: waited %v, want %v", c.cause, c.ran, c.socket, got, c.want)
			}
		})
	}
}
