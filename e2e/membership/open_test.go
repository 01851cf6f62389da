//go:build long

package membership

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/internal/network"
	"github.com/coordd/coordd/e2e/testenv"
)

const openWarning = "this member is not protected"

// openMachine is a machine with an address of its own, and with no flags about its ports or their protection.
type openMachine struct {
	*cluster.Member
	t    *testing.T
	host *network.Host
}

func newOpenMachine(t *testing.T, net *network.Network, name string) openMachine {
	t.Helper()
	host, err := net.AddHost(name)
	testenv.Must(t, err)

	dir := t.TempDir()
	m := &cluster.Member{
		Name: name, Program: harness.Program(t, harness.Coordd), Launch: host.Do,
		DataDir: filepath.Join(dir, "data"), LogFile: filepath.Join(dir, "log"),
	}
	m.Flags = []string{"--name", name, "--data-dir", m.DataDir, "--heartbeat-interval", "40", "--election-timeout", "200"}
	harness.KillOnCleanup(t, m)
	return openMachine{m, t, host}
}

// ctl runs coordctl on the machine.
func (m openMachine) ctl(args ...string) {
	m.t.Helper()
	cmd := exec.Command(harness.Program(m.t, harness.Coordctl), args...)
	cmd.Env = []string{"COORDCTL_COMMAND_TIMEOUT=1m"} // without the certificates of the other tests
	cmd.Stderr = m.t.Output()
	testenv.Must(m.t, m.host.Do(cmd.Run))
}

// refuses checks that the machine ends for a reason, and names both ways to continue.
func (m openMachine) refuses(reason string, flags ...string) {
	m.t.Helper()
	testenv.Must(m.t, m.Start(flags...))
	harness.ExpectExit(m.t, m.Member, reason, "COORDD_SECRET_FILE", "COORDD_ALLOW_OPEN")
}

func TestOnlyFoundingAnOpenClusterNeedsTheFlag(t *testing.T) {
	t.Parallel()
	net := newNetwork(t)
	founder, joiner := newOpenMachine(t, net, "founder"), newOpenMachine(t, net, "joiner")
	join := "--join=" + founder.host.Address

	founder.refuses("failed: coordd: invalid setting: this machine does not start a new cluster", join)
	harness.StartReady(t, founder.Member, join, "--allow-open")
	founder.Stop()

	harness.StartReady(t, founder.Member, join)
	harness.AwaitLog(t, founder.Member, openWarning)

	// An unused member has no data to expose.
	harness.StartReady(t, joiner.Member)
	joiner.Stop()
	harness.StartReady(t, joiner.Member, join)
	harness.AwaitLog(t, joiner.Member, openWarning)
}

func TestObserverOfAnEarlierReleaseRestartsWithoutItsCluster(t *testing.T) {
	t.Parallel()
	net := newNetwork(t)
	voter, observer := newOpenMachine(t, net, "voter"), newOpenMachine(t, net, "observer")
	join := "--join=" + voter.host.Address
	harness.StartReady(t, voter.Member, join, "--allow-open")
	voter.ctl("put", "fruit", "pear")
	harness.StartReady(t, observer.Member, join)
	observer.ctl("get", "fruit")
	observer.Stop()
	voter.Stop()

	testenv.Must(t, os.Remove(filepath.Join(observer.DataDir, "member", "exposure")))
	testenv.Must(t, observer.Start(join))
	observer.ctl("get", "fruit", "--consistency=s")
}

func TestJoinDoesNotOpenExistingData(t *testing.T) {
	t.Parallel()
	net := newNetwork(t)
	alone, restored := newOpenMachine(t, net, "alone"), newOpenMachine(t, net, "restored")
	backup := filepath.Join(t.TempDir(), "backup.db")
	harness.StartReady(t, alone.Member, "--advertise-client-urls=http://"+alone.host.Address+":2379") // it does not listen there
	alone.ctl("put", "fruit", "pear")
	alone.ctl("snapshot", "save", backup)
	alone.ctl("user", "add", "root:secret") // users leave only the peer port open
	alone.ctl("user", "grant-role", "root", "root")
	alone.ctl("auth", "enable")
	alone.Stop()

	const onLoopback = "has so far been on loopback"
	join := "--join=" + alone.host.Address
	alone.refuses(onLoopback, join)
	alone.refuses(onLoopback, join, "--force-new-cluster")
	alone.refuses(onLoopback, join)                                                // a refused start is no precedent
	testenv.Must(t, os.Remove(filepath.Join(alone.DataDir, "member", "exposure"))) // as in data of an earlier release
	alone.refuses(onLoopback, join)
	harness.StartReady(t, alone.Member, join, "--allow-open")
	alone.Stop()
	harness.StartReady(t, alone.Member, join)

	restored.ctl("snapshot", "restore", backup, "--data-dir", restored.DataDir)
	restored.refuses("this machine does not start a new cluster with the data", "--join="+restored.host.Address)
}

func TestListenAddressDoesNotOpenANewCluster(t *testing.T) {
	t.Parallel()
	m := newOpenMachine(t, newNetwork(t), "alone")
	everywhere := []string{"--listen-client-urls=http://0.0.0.0:2379", "--advertise-client-urls=http://127.0.0.1:2379"}

	m.refuses("does not start a new cluster: anyone who reaches http://0.0.0.0:2379", everywhere...)
	harness.StartReady(t, m.Member, append(everywhere, "--allow-open")...)
	m.Stop()

	harness.StartReady(t, m.Member, everywhere...)
	harness.AwaitLog(t, m.Member, openWarning)
}

func TestListenAddressDoesNotOpenExistingData(t *testing.T) {
	t.Parallel()
	m := newOpenMachine(t, newNetwork(t), "alone")
	harness.StartReady(t, m.Member)
	m.Stop()

	m.refuses("does not open its data to the network: anyone who reaches http://0.0.0.0:2379",
		"--listen-client-urls=http://0.0.0.0:2379", "--advertise-client-urls=http://127.0.0.1:2379")
}

func TestNameEtcdStartsAnOpenCluster(t *testing.T) {
	t.Parallel()
	m := newOpenMachine(t, newNetwork(t), "alone")
	program, err := filepath.Abs(m.Program)
	testenv.Must(t, err)
	m.Program = filepath.Join(t.TempDir(), "etcd")
	testenv.Must(t, os.Symlink(program, m.Program))
	everywhere := []string{"--listen-client-urls=http://0.0.0.0:2379", "--advertise-client-urls=http://127.0.0.1:2379"}

	m.refuses("does not start a new cluster", append(everywhere, "--allow-open=false")...)
	m.refuses("does not start a new cluster", "--join="+m.host.Address)
	testenv.Must(t, m.Start("--cert-file=a.pem", "--key-file=a-key.pem", "--client-cert-auth"))
	harness.ExpectExit(t, m.Member, "--client-cert-auth needs --trusted-ca-file")

	harness.StartReady(t, m.Member, everywhere...)
	harness.AwaitLog(t, m.Member, openWarning)
}

func TestProxyDoesNotOpenItsCluster(t *testing.T) {
	t.Parallel()
	m := newOpenMachine(t, newNetwork(t), "alone")
	harness.StartReady(t, m.Member)

	proxy := &cluster.Member{Name: "proxy", Program: m.Program, Launch: m.Launch, LogFile: filepath.Join(t.TempDir(), "log")}
	proxy.Flags = []string{"grpc-proxy", "start", "--listen-addr=0.0.0.0:23790"}
	harness.KillOnCleanup(t, proxy)
	testenv.Must(t, proxy.Start())
	harness.ExpectExit(t, proxy, "does not open its cluster to the network: anyone who reaches http://0.0.0.0:23790", "--allow-open")

	harness.StartReady(t, proxy, "--allow-open")
	proxy.Stop()

	program, err := filepath.Abs(m.Program)
	testenv.Must(t, err)
	proxy.Program = filepath.Join(t.TempDir(), "etcd")
	testenv.Must(t, os.Symlink(program, proxy.Program))
	harness.StartReady(t, proxy)
	m.ctl("--endpoints", m.host.Address+":23790", "put", "fruit", "pear")
}

func TestGatewayDoesNotOpenLoopback(t *testing.T) {
	t.Parallel()
	m := newOpenMachine(t, newNetwork(t), "alone")
	harness.StartReady(t, m.Member)

	gateway := &cluster.Member{Name: "gateway", Program: m.Program, Launch: m.Launch, LogFile: filepath.Join(t.TempDir(), "log")}
	gateway.Flags = []string{"gateway", "start", "--listen-addr=0.0.0.0:23790", "--endpoints=localhost:2379"}
	harness.KillOnCleanup(t, gateway)
	testenv.Must(t, gateway.Start())
	harness.ExpectExit(t, gateway, "the endpoint localhost:2379", "anyone who reaches 0.0.0.0:23790", "--listen-addr 127.0.0.1:23790", "--allow-open")

	forwards := func(flags ...string) {
		t.Helper()
		testenv.Must(t, gateway.Start(flags...))
		m.ctl("--endpoints", m.host.Address+":23790", "--dial-timeout=1m", "put", "fruit", "pear")
		gateway.Stop()
	}
	forwards("--allow-open")

	program, err := filepath.Abs(m.Program)
	testenv.Must(t, err)
	gateway.Program = filepath.Join(t.TempDir(), "etcd")
	testenv.Must(t, os.Symlink(program, gateway.Program))
	forwards()
}

func TestAllowPlainFoundsNoClusterButMovesOne(t *testing.T) {
	t.Parallel()
	net := newNetwork(t)
	founder, joiner := newOpenMachine(t, net, "founder"), newOpenMachine(t, net, "joiner")
	join := "--join=" + founder.host.Address
	moving := []string{join, "--secret-file", harness.NewSecretFile(t), "--allow-plain"}

	testenv.Must(t, founder.Start(moving...))
	harness.ExpectExit(t, founder.Member, "does not start a new cluster", "Remove --allow-plain", "COORDD_ALLOW_OPEN")

	harness.StartReady(t, founder.Member, join, "--allow-open")
	founder.Stop()
	harness.StartReady(t, founder.Member, moving...)
	harness.StartReady(t, joiner.Member, moving...)
	harness.AwaitLog(t, joiner.Member, "the client port or the peer port")
}
