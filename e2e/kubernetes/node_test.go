//go:build long

package kubernetes

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/coordd/coordd/coordd/local"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/internal/kubetest"
	"github.com/coordd/coordd/e2e/internal/machines"
	"github.com/coordd/coordd/e2e/testenv"
)

const (
	// nodeDir has the settings, logs and volumes of the node. Only this program sees the tmpfs at /run.
	nodeDir = "/run/node"

	nodeAddress  = "203.0.113.1" // also of the bridge of the pods
	podRange     = "203.0.113.0/24"
	serviceRange = "198.51.100.0/24"
	apiAddress   = "198.51.100.1"
)

// The cgroup of this program has no controllers, and nobody here may lower an OOM score.
const containerdConfig = `version = 2
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs"]

[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/pause:latest"
disable_apparmor = true
disable_cgroup = true
restrict_oom_score_adj = true

[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = "/usr/lib/cni"
conf_dir = "` + nodeDir + `/cni"
`

const networkConfig = `{"cniVersion": "1.0.0", "name": "node", "plugins": [{
	"type": "bridge", "bridge": "pods", "isGateway": true, "hairpinMode": true,
	"ipam": {"type": "host-local", "subnet": "` + podRange + `", "routes": [{"dst": "` + serviceRange + `"}]}}]}`

const kubeletConfig = `apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
volumePluginDir: ` + nodeDir + `/plugins

clusterDNS: [` + nodeAddress + `]
clusterDomain: cluster.local
resolvConf: ""

authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}

# The kubelet manages neither the resources nor the limits of the host.
cgroupsPerQOS: false
enforceNodeAllocatable: []
evictionHard: {memory.available: 0%%}
failSwapOn: false
imageGCHighThresholdPercent: 100
localStorageCapacityIsolation: false
maxOpenFiles: %d
oomScoreAdj: 0
`

// startNode starts a cluster of one node, which has the images coordd:latest, coordd:v2 and coordd:released.
// It can be called only once in a process.
func startNode(t *testing.T) *controlPlane {
	testenv.Need(t, machines.Lacking())
	for _, program := range []string{"containerd", "runc", "podman", "busybox", "iptables"} {
		testenv.NeedProgram(t, program)
	}
	hideHost(t)
	mustRun(t, "sh", "-ec", "ip link add pods address 02:00:00:00:00:01 type bridge; ip address add "+nodeAddress+"/24 dev pods; "+
		"ip link set pods up; ip route add "+serviceRange+" dev pods")

	var files syscall.Rlimit
	testenv.Must(t, syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files))
	for name, content := range map[string]string{
		"containerd.toml": containerdConfig, "cni/node.conflist": networkConfig, "kubelet.yaml": fmt.Sprintf(kubeletConfig, files.Max),
	} {
		testenv.Must(t, writeFile(filepath.Join(nodeDir, name), []byte(content), 0o644))
	}

	startDaemon(t, "containerd", "--config=containerd.toml")
	p := startControlPlane(t)
	loadImages(t)
	startDaemon(t, kubetest.Tool(t, "kubelet"), "--kubeconfig=kubeconfig", "--config=kubelet.yaml", "--node-ip="+nodeAddress,
		"--hostname-override=node")
	startDaemon(t, kubetest.Tool(t, "kube-proxy"), "--kubeconfig=kubeconfig", "--hostname-override=node", "--cluster-cidr="+podRange,
		"--oom-score-adj=0", "--conntrack-max-per-core=0", "--conntrack-tcp-timeout-established=0", "--conntrack-tcp-timeout-close-wait=0")
	await(t, "the node takes pods", func() error { return p.checkNode(t) })
	return p
}

func (p *controlPlane) checkNode(t *testing.T) error {
	var node struct {
		Spec struct{ Taints []struct{ Key string } }
	}
	if err := p.call(t.Context(), "GET", "/api/v1/nodes/node", "", &node); err != nil {
		return err
	}
	if len(node.Spec.Taints) > 0 {
		return errors.New("it has the taint " + node.Spec.Taints[0].Key)
	}
	return nil
}

// hideHost covers all that the programs of a node would change on their host. The mounts end with this program.
func hideHost(t *testing.T) {
	const script = `mkdir -p $0/etc/upper $0/etc/work; cd $0
		mount -t overlay -o lowerdir=/etc,upperdir=etc/upper,workdir=etc/work overlay /etc
		rm -f /etc/resolv.conf; printf "nameserver $1\nsearch cluster.local\n" > /etc/resolv.conf
		mount -t tmpfs -o mode=755 tmpfs /var; mkdir /var/lib /var/log /var/tmp; ln -s /run /var/run
		mount -t tmpfs tmpfs /dev/shm
		mount --bind /dev/null /dev/kmsg

		umount --lazy /sys; mount -t sysfs -o ro sysfs /sys; mount -t cgroup2 cgroup2 /sys/fs/cgroup
		mkdir /sys/fs/cgroup/node; echo 1 > /sys/fs/cgroup/node/cgroup.procs

		# Only the settings of the network belong to a namespace. The kubelet insists on writing some others, and gets copies.
		mount --bind /proc/sys/net /proc/sys/net; mount --rbind /proc/sys /proc/sys; mount -o remount,bind,ro /proc/sys
		for setting in vm/overcommit_memory vm/panic_on_oom kernel/panic kernel/panic_on_oops kernel/keys/root_maxkeys kernel/keys/root_maxbytes; do
			copy=$(mktemp -p .); cat /proc/sys/$setting > $copy; mount --bind $copy /proc/sys/$setting
		done

		mount --make-rshared / # with the pods; it is private towards the host`
	mustRun(t, "sh", "-ec", script, nodeDir, nodeAddress)
}

// loadImages builds the images as make image does, and one that keeps the namespaces of a pod alive.
func loadImages(t *testing.T) {
	const script = `engine='podman --storage-driver=vfs --runtime=runc --cgroup-manager=cgroupfs --events-backend=none'
		load() { $engine save --quiet "$1" | ctr --namespace=k8s.io images import -; }
		build() {
			ENGINE=$engine ../../deploy/image.sh "$1" "$2"
			$engine tag "localhost/coordd:$2" "docker.io/library/coordd:$2"
			load "docker.io/library/coordd:$2"
		}

		tar -cC /bin busybox | $engine import --change 'CMD ["/busybox", "sleep", "365d"]' - localhost/pause:latest
		load localhost/pause:latest
		build "$1" released
		build "$0" v2
		ctr --namespace=k8s.io images tag docker.io/library/coordd:v2 docker.io/library/coordd:latest`
	mustRun(t, "bash", "-eo", "pipefail", "-c", script,
		filepath.Dir(testenv.Program(t, "coordd")), filepath.Dir(harness.Program(t, harness.Released)))
}

func mustRun(t *testing.T, program string, args ...string) {
	t.Helper()
	if out, err := exec.CommandContext(t.Context(), program, args...).CombinedOutput(); err != nil {
		t.Fatalf("%s %s: %v\n%s", program, strings.Join(args, " "), err, out)
	}
}

// startDaemon runs a program in nodeDir until the test ends.
func startDaemon(t *testing.T, program string, args ...string) {
	log, err := os.Create(filepath.Join(nodeDir, filepath.Base(program)+".log"))
	testenv.Must(t, err)
	defer log.Close()

	cmd := exec.Command(program, args...)
	cmd.Dir, cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = nodeDir, log, log, local.Apart()
	cmd.Env = []string{"PATH=/usr/sbin:/usr/bin:/sbin:/bin", "GOGC=400"} // the latter saves CPU time
	testenv.Must(t, cmd.Start())
	t.Cleanup(func() {
		_ = cmd.Process.Kill() // it may have ended
		_ = cmd.Wait()         // reports the signal
	})
}
