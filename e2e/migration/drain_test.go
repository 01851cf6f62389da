//go:build long

package migration

import (
	"strings"

	"github.com/coordd/coordd/e2e/internal/kubetest"
)

// wantNode checks whether the node is cordoned, and whether it still has its pod.
func (r *row) wantNode(n *node, cordoned, hasPod bool) {
	r.Helper()
	if is, has := n.api.Get().Spec.Unschedulable, n.api.HasPod("web"); is != cordoned || has != hasPod {
		r.Errorf("the node is cordoned: %t, has its pod: %t; want %t, %t", is, has, cordoned, hasPod)
	}
}

// comeBack boots the machine with its kubelet.
func (n *node) comeBack() {
	n.Boot()
	n.api.Report(n.BootID, "True")
}

func testBlockingPods(r *row, n *node) {
	n.Set(r.code[0], "[app=other, app=backup]")
	n.api.AddPod(kubetest.Pod{App: "backup"})
	start(n.Machine)
	n.AwaitLog("matches app=backup")
	r.wantNode(n, false, true)
	n.api.SetPhase("backup", "Succeeded")
	n.AwaitDown()
}

func testDrainFlags(r *row, n *node) {
	n.Set(r.code[3], "['"+r.code[0]+"=0', '"+r.code[1]+"=app=slow', '"+r.code[2]+"=60']")
	n.api.AddPod(kubetest.Pod{App: "slow", GraceSeconds: 3600})
	start(n.Machine)
	n.AwaitDown()
	r.wantNode(n, true, true)
	if n.api.HasPod("slow") {
		r.Error("the selected pod is still there")
	}
}

// testDrainTimeout: after the timeout, kured uncordons the node and releases its lock.
func testDrainTimeout(r *row, n *node) {
	n.Set(r.code[0], "10s")
	n.api.Protect("web")
	start(n.Machine)
	n.AwaitLog(`state="backing off"`)
	r.wantNode(n, false, true)
	if r.holds(n.Machine) {
		r.Error("the machine keeps its slot")
	}
}

// slowHook returns the row's sleep as a list of hooks, after one that logs "waiting for nothing".
func (r *row) slowHook() string { return "[[echo, waiting for nothing], " + r.code[0] + "]" }

func testDrainDelay(r *row, n *node) {
	n.Set(r.code[1], r.slowHook())
	start(n.Machine)
	n.AwaitLog("waiting for nothing")
	r.wantNode(n, false, true)
}

func testRebootDelay(r *row, n *node) {
	n.Set(r.code[0], "2s")
	start(n.Machine)
	n.AwaitDown()
	if _, after, _ := strings.Cut(n.Log(), " drained"); !strings.Contains(after, "program=sleep") {
		r.Error("the agent has not waited after the drain")
	}
}

// testDisableEviction also checks that a cordon of an operator stays.
func testDisableEviction(r *row, n *node) {
	n.Set("kubernetes.drain_flags", "[--force, "+r.code[0]+"]")
	n.api.Protect("web")
	n.api.Cordon()
	start(n.Machine)
	n.AwaitDown()
	n.comeBack()
	n.AwaitLog("state=idle")
	r.wantNode(n, true, false)
}

func testLabels(r *row, n *node) {
	n.Set("hooks.before", "["+r.code[0]+", "+strings.Replace(r.code[0], "label", "annotate", 1)+"]")
	n.Set("hooks.after", "["+strings.Replace(r.code[0], "=yes", "=no", 1)+"]")
	start(n.Machine)
	n.AwaitDown()
	if got := n.api.Get().Metadata; got.Labels["rebooting"] != "yes" || got.Annotations["rebooting"] != "yes" {
		r.Errorf("during the reboot, the node has %+v", got)
	}
	n.comeBack()
	n.AwaitLog("state=idle")
	if got := n.api.Get().Metadata; got.Labels["rebooting"] != "no" {
		r.Errorf("after the reboot, the node has %+v", got)
	}
}

// testReleaseDelay: kured uncordons the node first, so that pods can start during the delay.
func testReleaseDelay(r *row, n *node) {
	n.Set(r.code[1], r.slowHook())
	start(n.Machine)
	n.AwaitDown()
	r.wantNode(n, true, false)
	n.comeBack()
	n.AwaitLog("waiting for nothing")
	r.wantNode(n, false, false)
	if !r.holds(n.Machine) {
		r.Error("the machine has released its slot during the delay")
	}
}

// testNodeName also checks that a machine that does not find its node takes no slot.
func testNodeName(r *row, n *node) {
	n.Set("machine.hostname", "unknown")
	start(n.Machine)
	n.AwaitLog("state=blocked")
	n.AwaitLog("not found")
	n.Crash()
	n.Set(r.code[0], n.api.Name)
	n.Boot()
	n.AwaitDown()
	r.wantNode(n, true, false)
}
