//go:build long

package machines_test

import (
	"net/http"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/machines"
)

// startProbe asks the machines' web servers in turn, as a load balancer does, until the test ends. The most machines that
// it finds out of service together must be exactly limit: fewer would mean that it is blind.
//
// A round takes time, so it can find one machine just before its return, and the next just after it has left. Therefore
// only machines that fail two rounds in a row count. They all were out of service between these rounds.
func startProbe(t *testing.T, all []*machines.Machine, limit int) {
	var probe sync.WaitGroup
	most := 0
	probe.Go(func() {
		var previous []string
		for ; t.Context().Err() == nil; time.Sleep(50 * time.Millisecond) {
			var out, twice []string
			for _, m := range all {
				if !isOutOfService(m) {
					continue
				}
				out = append(out, m.Name)
				if slices.Contains(previous, m.Name) {
					twice = append(twice, m.Name)
				}
			}
			if len(twice) > max(most, limit) {
				t.Errorf("at %s, %v are out of service; the limit is %d", time.Now().Format(time.StampMilli), twice, limit)
			}
			previous, most = out, max(most, len(twice))
		}
	})
	t.Cleanup(func() {
		probe.Wait()
		if most < limit {
			t.Errorf("the probe has found at most %d machines out of service, want %d", most, limit)
		}
	})
}

// isOutOfService asks a machine's web server. A timeout counts only during a reboot, because a busy host causes timeouts too.
func isOutOfService(m *machines.Machine) bool {
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: 250 * time.Millisecond}
	resp, err := client.Get("http://" + m.IP)
	if err != nil {
		return !os.IsTimeout(err) || !isUp(m)
	}
	defer resp.Body.Close()
	return resp.StatusCode != http.StatusOK
}

func isUp(m *machines.Machine) bool {
	for _, e := range slices.Backward(m.Fleet.Events()) {
		if e.Machine == m.Name {
			return e.What == machines.Up
		}
	}
	return false
}
