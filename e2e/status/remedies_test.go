//go:build long

package status

import (
	"context"
	"crypto/x509"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/coordd/secret"
	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
)

func (s *site) rootClient() *clientv3.Client {
	config, err := secret.RootConfig(s.SecretFile)
	testenv.Must(s.t, err)
	return harness.NewTLSClient(s.t, config, s.Members[0].ClientURL)
}

func (s *site) raiseCorrupt(id uint64) {
	maintenance := pb.NewMaintenanceClient(s.rootClient().ActiveConnection())
	harness.Retry(s.t, func(ctx context.Context) (*pb.AlarmResponse, error) {
		return maintenance.Alarm(ctx, &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_CORRUPT, MemberID: id})
	})
}

func TestKnownCorruptMemberNeedsNoRestore(t *testing.T) {
	t.Parallel()
	s := newSite(t, 3)
	corrupt := s.Members[1]
	s.raiseCorrupt(harness.MemberID(t, s.rootClient(), corrupt))
	s.raiseCorrupt(0)
	s.pasteAll(awaitAdvice(t, s.with(append(s.AsRoot(), "members")...), "do not restore from "+corrupt.Name))
	corrupt.Stop()
	s.Coordctl(t, "alarm", "disarm")
	harness.StartReady(t, corrupt, harness.RebuildFlag)
	harness.AwaitLog(t, corrupt, "installed a snapshot of another member")
	s.await("")
}

func TestCorruptMemberWaitsForTheOneThatIsDown(t *testing.T) {
	t.Parallel()
	file := harness.NewSecretFile(t)
	store := harness.StartSpec(t, cluster.Spec{Size: 3, Join: 3, SecretFile: file, Flags: []string{smallQuota}})
	s := siteOf(t, &harness.Protected{Cluster: store, SecretFile: file, Dir: t.TempDir()})
	s.await("")
	root := s.with(append(s.AsRoot(), "members")...)
	corrupt := s.Members[1]
	s.raiseCorrupt(harness.MemberID(t, s.rootClient(), corrupt))
	s.Members[2].Stop()
	process := corrupt.PID()
	s.pasteAll(await(t, root, "members_differ member_down"))
	if corrupt.PID() != process {
		t.Fatal("the advice has restarted a member that the quorum needed")
	}
	s.pasteAll(await(t, root, "members_differ"))
	s.await("")
}

func TestStoreFullOfKeysWhileAMemberIsDown(t *testing.T) {
	t.Parallel()
	s := newSite(t, 3)
	space := s.with(append(s.AsRoot(), "space")...)
	s.Members[2].Stop()
	client := s.rootClient()
	oldRevision := harness.Put(t, client, "kept", "old")
	harness.Put(t, client, "kept", "new")
	s.fill(func(i int) string { return fmt.Sprint("large/", i) })
	s.Coordctl(t, "alarm", "disarm") // the alarm can come early: at the end of a flush, its data count twice
	s.fill(func(i int) string { return fmt.Sprint("large/more/", i) })

	s.pasteAll(awaitAdvice(t, space, "Current keys fill"))
	harness.Get(t, client, "kept", clientv3.WithRev(oldRevision)) // a compaction would have freed nothing

	s.Coordctl(t, "del", "--prefix", "large/")
	s.pasteAll(awaitAdvice(t, space, "compaction --physical"))
	await(t, space, "space?")
	harness.Put(t, client, "kept", "newer")
}

func TestLearnerBecomesTheThirdVoter(t *testing.T) {
	t.Parallel()
	s := newSite(t, 2)
	members := s.with(append(s.AsRoot(), "members")...)
	learner, err := s.Prepare()
	testenv.Must(t, err)
	harness.KillOnCleanup(t, learner)
	harness.Await(t, "the learner is refused", func() bool {
		add := append(s.AsRoot(), "member", "add", learner.Name, "--learner", "--peer-urls", learner.PeerURL)
		return s.Command(t, harness.Coordctl, add...).Run() == nil
	})
	s.pasteAll(await(t, members, "member_not_started too_few_voters"))
	harness.StartReady(t, learner)
	s.pasteAll(awaitAdvice(t, members, "promote"))
	s.await("")
}

func TestSwitchToTheSecret(t *testing.T) {
	t.Parallel()
	file := harness.NewSecretFile(t)
	store := harness.StartSpec(t, cluster.Spec{Size: 1, Plain: true})
	m := store.Members[0]
	m.Stop()
	harness.StartReady(t, m, "--secret-file", file, "--allow-plain")
	m.ClientURL = strings.Replace(m.ClientURL, "http:", "https:", 1)
	s := &site{Protected: &harness.Protected{Cluster: store, SecretFile: file, Dir: t.TempDir()}, t: t}
	s.pasteAll(awaitAdvice(t, s.with(append(s.AsRoot(), "protection")...), "secret switch"))
	if next := s.Coordctl(t, "secret", "status"); strings.Contains(next, "secret switch") {
		t.Errorf("the switch is not done:\n%s", next)
	}
}

func TestSnapshotSavesDeletedData(t *testing.T) {
	t.Parallel()
	s := newSite(t, 1)
	harness.RemoveAll(t, s.Members[0].DataDir)
	s.Coordctl(t, "put", "late", "1")
	s.pasteAll(await(t, s.with(append(s.AsRoot(), "members")...), "data_files_gone"))
	saved, err := filepath.Glob(filepath.Join(s.Dir, "*.db"))
	if err != nil || len(saved) != 1 {
		t.Fatalf("the snapshots are %v: %v", saved, err)
	}
	s.Kill()
	s.Cluster = harness.StartRestored(t, cluster.Spec{Size: 1, SecretFile: s.SecretFile}, saved[0])
	harness.WantKeys(t, s.rootClient(), "late", 1)
}

// TestOneCAForBothPorts has the layout of kubeadm.
func TestOneCAForBothPorts(t *testing.T) {
	t.Parallel()
	ca := harness.NewCA(t, "ca")
	own := ca.Issue(t, "own")
	served := ca.Issue(t, "served")
	flags := append(ca.ClientFlags(served), ca.PeerFlags(ca.CA.Issue(t, ca.Dir, "peer", "peer", nil))...)
	store := harness.StartSpec(t, cluster.Spec{Size: 1, ClientScheme: "https", PeerScheme: "https", Flags: flags})
	run := func(args ...string) *exec.Cmd {
		cmd := harness.Command(t, harness.Coordctl, ca.Args(own, append(args, "--endpoints", store.Members[0].ClientURL)...)...)
		cmd.Env = harness.BareEnviron("COORDCTL_COMMAND_TIMEOUT=1m")
		return cmd
	}
	protection := command(t, run, "protection")
	await(t, protection, "unprotected")
	for _, args := range [][]string{{"status"}, {"secret", "status"}, {"secret", "switch"}} {
		out, _ := run(args...).CombinedOutput() // only the advice matters
		if text := string(out); strings.Contains(text, "--allow-plain") || !strings.Contains(text, "docs/guides/tls.md") {
			t.Errorf("%s says:\n%s", args, text)
		}
	}

	ending := ca.CA.Issue(t, ca.Dir, "ending", "ending", func(cert *x509.Certificate) {
		cert.IsCA = true
		cert.BasicConstraintsValid = true
		cert.NotAfter = time.Now().AddDate(0, 0, 1)
	})
	lasting := harness.ReadFile(t, ca.File)
	harness.WriteFile(t, ca.File, append(harness.ReadFile(t, ending.CertFile), lasting...))
	await(t, protection, "unprotected ca_expires")
	harness.WriteFile(t, ca.File, lasting)
	await(t, protection, "unprotected")

	renew := func(age time.Duration) { // a certificate for one day
		ca.CA.Issue(t, ca.Dir, "peer", "peer", func(cert *x509.Certificate) {
			cert.NotBefore = time.Now().Add(-age)
			cert.NotAfter = cert.NotBefore.Add(24 * time.Hour)
		})
	}
	renew(20 * time.Hour)
	await(t, protection, "unprotected certificate_expires")
	renew(time.Hour)
	await(t, protection, "unprotected")

	key := harness.ReadFile(t, served.KeyFile)
	harness.WriteFile(t, served.KeyFile, harness.ReadFile(t, own.KeyFile))
	await(t, protection, "unprotected certificate_unusable")
	harness.WriteFile(t, served.KeyFile, key)
	await(t, protection, "unprotected")

	harness.NewCA(t, "other").CA.Issue(t, ca.Dir, "peer", "peer", nil)
	awaitAdvice(t, protection, "its own peer port would refuse")
	ca.CA.Issue(t, ca.Dir, "peer", "peer", nil)
	await(t, protection, "unprotected")
}
