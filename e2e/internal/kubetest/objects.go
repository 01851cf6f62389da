package kubetest

import (
	"fmt"
	"net/http"
	"testing"
)

const (
	nodes   = "/api/v1/nodes/"
	pods    = "/api/v1/namespaces/default/pods/"
	budgets = "/apis/policy/v1/namespaces/default/poddisruptionbudgets/"
)

// Node is a node of a server.
type Node struct {
	Name string

	t *testing.T
	s *Server
}

// AddNode registers a node.
func (s *Server) AddNode(t *testing.T, name string) *Node {
	t.Helper()
	s.object(t, http.MethodPost, nodes, fmt.Sprintf(`{"metadata": {"name": %q}}`, name))
	return &Node{name, t, s}
}

// Get reads the node.
func (n *Node) Get() Object { return n.s.object(n.t, http.MethodGet, nodes+n.Name, "") }

// Cordon cordons the node, as an operator does.
func (n *Node) Cordon() {
	n.s.object(n.t, http.MethodPatch, nodes+n.Name, `{"spec": {"unschedulable": true}}`)
}

// Report writes the status of the node, as its kubelet does. ready is True or False.
func (n *Node) Report(bootID, ready string) {
	n.s.object(n.t, http.MethodPatch, nodes+n.Name+"/status",
		fmt.Sprintf(`{"status": {"nodeInfo": {"bootID": %q}, "conditions": [{"type": "Ready", "status": %q}]}}`, bootID, ready))
}

// Pod describes a pod that runs.
type Pod struct {
	App          string // its label app; unique on its node
	Bare         bool   // no controller owns it
	GraceSeconds int    // above 0, it never ends: there is no kubelet
}

func (n *Node) podName(app string) string { return n.Name + "-" + app }

// AddPod puts a pod with an emptyDir on the node.
func (n *Node) AddPod(p Pod) {
	name := n.podName(p.App)
	owner := `{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "owner", "uid": "1", "controller": true}`
	if p.Bare {
		owner = ""
	}
	n.s.object(n.t, http.MethodPost, pods, fmt.Sprintf(`{"metadata": {"name": %q, "labels": {"app": %q, "pod": %[1]q}, "ownerReferences": [%[3]s]},
		"spec": {"nodeName": %q, "terminationGracePeriodSeconds": %d, "containers": [{"name": "c", "image": "none"}],
		"volumes": [{"name": "v", "emptyDir": {}}]}}`, name, p.App, owner, n.Name, p.GraceSeconds))
	n.SetPhase(p.App, "Running")
}

// SetPhase writes the status of a pod, as the kubelet does.
func (n *Node) SetPhase(app, phase string) {
	n.s.object(n.t, http.MethodPatch, pods+n.podName(app)+"/status",
		fmt.Sprintf(`{"status": {"phase": %q, "conditions": [{"type": "Ready", "status": "True"}]}}`, phase))
}

// HasPod reports whether a pod exists.
func (n *Node) HasPod(app string) bool {
	return n.s.object(n.t, http.MethodGet, pods+n.podName(app), "").Metadata.UID != ""
}

// Protect gives a pod a disruption budget that allows no eviction.
func (n *Node) Protect(app string) {
	n.s.object(n.t, http.MethodPost, budgets,
		fmt.Sprintf(`{"metadata": {"name": %q}, "spec": {"minAvailable": 1, "selector": {"matchLabels": {"pod": %[1]q}}}}`, n.podName(app)))
	n.Allow(app, 0)
}

// Allow writes how many evictions the budget of a pod allows, as its controller does.
func (n *Node) Allow(app string, evictions int) {
	n.s.object(n.t, http.MethodPatch, budgets+n.podName(app)+"/status", fmt.Sprintf(
		`{"status": {"observedGeneration": 1, "disruptionsAllowed": %d, "desiredHealthy": 1, "currentHealthy": %d, "expectedPods": 2}}`,
		evictions, evictions+1))
}
