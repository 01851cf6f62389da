//go:build long

package secret_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/coordd/coordd/coordd/local"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/internal/patroni"
)

// Patroni uses its hosts only to ask for the member list. Then it calls the URLs in that list, with their scheme.
func TestPatroniKeepsItsPrimaryThroughTheMove(t *testing.T) {
	t.Parallel()
	db := patroni.New(t)
	f := planFleet(t, true)
	members := f.machines[:3]
	harness.StartAll(t, members...)
	open := "etcd3:\n  hosts: " + strings.ReplaceAll(strings.Join(local.Endpoints(members), ","), "http://", "")
	db.Start(open)

	for _, m := range members {
		f.restart(m, "--secret-file", f.fileOf(m), "--allow-plain")
		db.Check("the restart of " + m.Name + " with the secret")
	}
	f.await(f.holder(), "secret switch", 0, "All machines call each other with TLS")
	db.Check("the switch")
	db.Start(open) // it asks for the members again, and has no CA yet

	folder := filepath.Join(f.dir, "db")
	f.await(f.holder(), "credentials new db --prefix /service/ --dir "+folder, 0, "Wrote")
	ca := db.WriteFile("ca.pem", harness.ReadFile(t, filepath.Join(folder, "ca.pem")))
	password := harness.ReadFile(t, filepath.Join(folder, "password"))
	withoutPassword := db.Log()
	protected := fmt.Sprintf("%s\n  protocol: https\n  cacert: %s\n  username: db\n  password: %s", open, ca, password)
	db.Start(protected)

	f.await(f.holder(), "auth enable", 0, "Enabled")
	db.Check("auth enable")
	for _, m := range members {
		f.useSecret(m)
		f.restart(m)
		db.Check("the restart of " + m.Name + " without --allow-plain")
	}
	db.Start(protected) // it asks for the members before it logs in
	if strings.Contains(strings.TrimPrefix(db.Log(), withoutPassword), "http://") {
		t.Error("Patroni has called a member without TLS while it had a password")
	}
}
