//go:build long

package kubernetes

import (
	"os"
	"strconv"
	"strings"
	"syscall"

	"github.com/coordd/coordd/e2e/testenv"
)

// pod is the state of a pod with one container.
type pod struct {
	Metadata metadata
	Status   struct {
		PodIP             string
		ContainerStatuses []containerStatus
	}
}

type containerStatus struct {
	ContainerID    string
	Started, Ready bool
	RestartCount   int
}

// pod returns the zero pod if there is none.
func (r *release) pod(name string) (p pod) {
	_ = r.call(r.t.Context(), "GET", r.resource("pods", name), "", &p) // callers wait for a state, and ask again
	return p
}

func (p pod) container() containerStatus {
	if len(p.Status.ContainerStatuses) == 0 {
		return containerStatus{}
	}
	return p.Status.ContainerStatuses[0]
}

// pid returns the main process of a pod's container.
func (r *release) pid(pod string) int {
	r.t.Helper()
	id := strings.TrimPrefix(r.pod(pod).container().ContainerID, "containerd://")
	text, err := os.ReadFile("/run/containerd/io.containerd.runtime.v2.task/k8s.io/" + id + "/init.pid")
	testenv.Must(r.t, err)

	pid, err := strconv.Atoi(string(text))
	testenv.Must(r.t, err)
	return pid
}

// unplug drops all packets from and to a pod.
func (r *release) unplug(pod string) {
	r.t.Helper()
	mustRun(r.t, "nsenter", "--net", "--target", strconv.Itoa(r.pid(pod)), "ip", "link", "set", "eth0", "down")
}

// freeze stops the process of a pod until thaw is called.
func (r *release) freeze(pod string) (thaw func()) {
	r.t.Helper()
	pid := r.pid(pod)
	testenv.Must(r.t, syscall.Kill(pid, syscall.SIGSTOP))
	return func() { testenv.Must(r.t, syscall.Kill(pid, syscall.SIGCONT)) }
}
