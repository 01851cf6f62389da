//go:build release

package release

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd/certs"
	"github.com/coordd/coordd/coordd/local"
)

const image = "coordd:" + version

func TestImage(t *testing.T) {
	need(t, "podman", "runc")
	p := newPodman(t)
	run(t, "../..", "make", "image", "VERSION="+version, "ENGINE="+strings.Join(p, " "))
	t.Run("first use", func(t *testing.T) { testFirstUse(t, p) })
	t.Run("health check", func(t *testing.T) { testFailingHealthCheck(t, p) })
	t.Run("names of etcd", func(t *testing.T) { testNamesOfEtcd(t, p) })
	t.Run("temporary files", func(t *testing.T) { testTemporaryFiles(t, p) })
	t.Run("kubeadm", func(t *testing.T) { testKubeadm(t, p) })
}

// testFirstUse runs the commands of the manual, and replaces the container.
func testFirstUse(t *testing.T, p podman) {
	flags := []string{"--network=none", "--read-only", "--read-only-tmpfs=false", "--cap-drop=all", "--volume=coordd:/data", "coordd"}
	p.start(t, "first", flags...)
	await(t, p.with("healthcheck", "run", "first")...)
	p.run(t, "exec", "first", "coordctl", "put", "greeting", "hello")
	contains(t, "the version", p.run(t, "exec", "first", "coordd", "--version"), "coordd Version: "+version+"\n")
	pid := strings.TrimSpace(p.run(t, "inspect", "--format={{.State.Pid}}", "first"))
	contains(t, "the process", read(t, "/proc", pid, "status"), "\nUid:\t65532\t", "\nGid:\t65532\t")

	p.run(t, "stop", "--time=60", "first")
	if code := p.run(t, "inspect", "--format={{.State.ExitCode}}", "first"); code != "0\n" {
		t.Errorf("after SIGTERM the exit code is %s", code)
	}
	p.start(t, "second", flags...)
	await(t, p.with("healthcheck", "run", "second")...)
	contains(t, "the store in a new container", p.run(t, "exec", "second", "coordctl", "get", "greeting"), "hello")
}

func testFailingHealthCheck(t *testing.T, p podman) {
	p.start(t, "alone", "--network=none", image, "coordd", "--initial-advertise-peer-urls=http://127.0.0.1:2380",
		"--initial-cluster=default=http://127.0.0.1:2380,absent=http://127.0.0.1:2390")
	out, _ := try("", p.with("healthcheck", "run", "alone")...)
	contains(t, "the check of a member without a majority", out, "unhealthy")
}

// testTemporaryFiles runs a command that needs /tmp.
func testTemporaryFiles(t *testing.T, p podman) {
	p.start(t, "backup", "--network=none", image)
	p.run(t, "exec", "--detach", "backup", "coordctl", "backup", "run", "backup")
	await(t, p.with("exec", "backup", "coordctl", "backup", "verify", "backup")...)
}

// testNamesOfEtcd backs up and restores with commands and variables that were written for etcd's image.
func testNamesOfEtcd(t *testing.T, p podman) {
	p.start(t, "old", "--network=none", "--volume=etcd:/data", image, "/usr/local/bin/etcd", "--name", "old",
		"--listen-client-urls=http://0.0.0.0:2379", "--advertise-client-urls=http://127.0.0.1:2379")
	await(t, p.with("exec", "old", "etcdctl", "put", "greeting", "hello")...)
	p.run(t, "exec", "old", "etcdctl", "snapshot", "save", "backup.db")
	p.run(t, "exec", "old", "etcdutl", "snapshot", "status", "backup.db")
	p.run(t, "exec", "old", "etcdutl", "snapshot", "restore", "backup.db", "--data-dir", "restored")

	p.start(t, "new", "--network=none", "--volume=etcd:/data", "--env=ETCD_DATA_DIR=/data/restored", "--env=COORDD_ALLOW_OPEN=true",
		"--env=ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:4001", "--env=ETCD_ADVERTISE_CLIENT_URLS=http://127.0.0.1:4001",
		"--env=ETCDCTL_ENDPOINTS=127.0.0.1:4001", image)
	await(t, p.with("healthcheck", "run", "new")...)
	contains(t, "the restored store", p.run(t, "exec", "new", "etcdctl", "get", "greeting"), "hello")
}

// kubeadmCommand is the command of the static pod of kubeadm 1.34, with the ports for clients, members and probes.
const kubeadmCommand = `etcd
	--advertise-client-urls=https://127.0.0.1:%[1]d
	--cert-file=/etc/kubernetes/pki/etcd/server.crt
	--client-cert-auth=true
	--data-dir=/var/lib/etcd
	--feature-gates=InitialCorruptCheck=true
	--initial-advertise-peer-urls=https://127.0.0.1:%[2]d
	--initial-cluster=node=https://127.0.0.1:%[2]d
	--key-file=/etc/kubernetes/pki/etcd/server.key
	--listen-client-urls=https://127.0.0.1:%[1]d
	--listen-metrics-urls=http://127.0.0.1:%[3]d
	--listen-peer-urls=https://127.0.0.1:%[2]d
	--name=node
	--peer-cert-file=/etc/kubernetes/pki/etcd/peer.crt
	--peer-client-cert-auth=true
	--peer-key-file=/etc/kubernetes/pki/etcd/peer.key
	--peer-trusted-ca-file=/etc/kubernetes/pki/etcd/ca.crt
	--snapshot-count=10000
	--trusted-ca-file=/etc/kubernetes/pki/etcd/ca.crt
	--watch-progress-notify-interval=5s`

func testKubeadm(t *testing.T, p podman) {
	port, err := local.TakePorts(3)
	if err != nil {
		t.Fatal(err)
	}
	data := t.TempDir()
	pod := append([]string{"--network=host", "--volume=" + data + ":/var/lib/etcd", "--volume=" + kubeadmCertificates(t) + ":/etc/kubernetes/pki/etcd", image},
		strings.Fields(fmt.Sprintf(kubeadmCommand, port[0], port[1], port[2]))...)

	out, _ := try("", p.container(slices.Concat([]string{"--rm", "--timeout=60"}, pod)...)...)
	contains(t, "the error without runAsUser: 0", out, "user 65532 may not")

	p.start(t, "pod", slices.Concat([]string{"--user=0"}, pod)...)
	const pki = "/etc/kubernetes/pki/etcd/"
	await(t, p.with("exec", "pod", "etcdctl", fmt.Sprintf("--endpoints=https://127.0.0.1:%d", port[0]),
		"--cacert="+pki+"ca.crt", "--cert="+pki+"healthcheck-client.crt", "--key="+pki+"healthcheck-client.key", "put", "greeting", "hello")...)
	kubelet := http.Client{Timeout: time.Minute}
	for _, probe := range []string{"livez", "readyz"} {
		response, err := kubelet.Get(fmt.Sprintf("http://127.0.0.1:%d/%s", port[2], probe))
		if err != nil {
			t.Fatal(err)
		}
		if response.Body.Close(); response.StatusCode != http.StatusOK {
			t.Errorf("/%s answers %s", probe, response.Status)
		}
	}
	if _, err := os.Stat(filepath.Join(data, "member")); err != nil {
		t.Errorf("the data is not on the host: %v", err)
	}
}

// kubeadmCertificates returns a directory like /etc/kubernetes/pki/etcd. Only root may read the keys.
func kubeadmCertificates(t *testing.T) string {
	dir := t.TempDir()
	authority, err := certs.NewCA("etcd-ca", nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := certs.WriteCert(filepath.Join(dir, "ca.crt"), authority.Cert); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"server", "peer", "healthcheck-client"} {
		pair, err := authority.Issue(name, nil)
		if err != nil {
			t.Fatal(err)
		}
		if err := certs.WritePair(filepath.Join(dir, name+".crt"), filepath.Join(dir, name+".key"), pair); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}
