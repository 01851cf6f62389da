// Package kubernetes treats this machine as a node of a cluster, through kubectl. It has the node's blocker, hooks and health check.
//
// To cordon a node is to keep new pods away from it. To drain it is to cordon it, and to evict the pods that it has.
package kubernetes

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"strings"

	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/host/command"
	"github.com/coordd/coordd/locksmith/internal/host/statedir"
	"github.com/coordd/coordd/locksmith/internal/pipeline/health"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/recipes/input"
)

// cordonAnnotation marks a node that the agent has cordoned. One write sets both, and one removes both. So the agent
// undoes only its own cordon, also after a crash.
const cordonAnnotation = "locksmith/cordoned"

// nodeFields makes kubectl print the fields of nodeState. A whole node may be longer than the output that is kept.
const nodeFields = `--output=jsonpath={.metadata.resourceVersion},{.spec.unschedulable},{.metadata.annotations.` + cordonAnnotation +
	`},{.status.conditions[?(@.type=="Ready")].status},{.status.nodeInfo.bootID}`

// Node is this machine in a cluster of Kubernetes.
type Node struct {
	settings   *config.Kubernetes
	name       string
	bootIDFile string
	cacheDir   string // for kubectl, which cannot write to its home in the sandbox; "": none
}

// nodeState is what the API server knows about a node.
type nodeState struct {
	version      string
	cordoned     bool
	cordonedByUs bool
	ready        bool
	bootID       string // of the boot in which the kubelet last reported
}

// Local returns the node that this machine is.
func Local(c *config.Config, state statedir.Dir) *Node {
	system, _ := os.Hostname() // without a name, kubectl fails
	name := cmp.Or(c.Kubernetes.Node, strings.ToLower(cmp.Or(c.Machine.Hostname, system)))
	return &Node{&c.Kubernetes, name, c.Machine.BootIDFile, state.Path("kubectl")}
}

// Env returns the variables with which a hook can run its own kubectl.
func (n *Node) Env() (env []string) {
	if n.settings.IsUsed() {
		env = append(env, "LOCKSMITH_NODE="+n.name)
	}
	if n.settings.Kubeconfig != "" {
		env = append(env, "KUBECONFIG="+n.settings.Kubeconfig)
	}
	return env
}

// maxComplaint limits the line of kubectl that an error quotes, in bytes.
const maxComplaint = 500

// kubectl returns the output of kubectl. An error quotes its last complaint, because warnings come first. log may be nil.
func (n *Node) kubectl(ctx context.Context, log func(string), args ...string) (string, error) {
	argv := append([]string{"kubectl"}, args...)
	if n.settings.Kubeconfig != "" {
		argv = append(argv, "--kubeconfig="+n.settings.Kubeconfig)
	}
	if n.cacheDir != "" {
		argv = append(argv, "--cache-dir="+n.cacheDir)
	}
	r, err := command.Run(ctx, argv, command.Options{Line: log})
	if err == nil && r.ExitCode == 0 {
		return r.Stdout, nil
	}
	if err == nil {
		err = fmt.Errorf("exit code %d", r.ExitCode)
	}
	if complaints := strings.TrimSpace(r.Stderr); complaints != "" {
		err = fmt.Errorf("%w: %s", err, line.Of(complaints[strings.LastIndexByte(complaints, '\n')+1:], maxComplaint))
	}
	return "", fmt.Errorf("kubectl %s: %w", args[0], err)
}

func (n *Node) state(ctx context.Context, flags ...string) (nodeState, error) {
	out, err := n.kubectl(ctx, nil, append([]string{"get", "node", n.name, nodeFields}, flags...)...)
	next := func() (field string) {
		field, out, _ = strings.Cut(out, ",")
		return field
	}
	return nodeState{version: next(), cordoned: next() == "true", cordonedByUs: next() != "", ready: next() == "True", bootID: next()}, err
}

// setCordon cordons or uncordons the node. It fails if somebody has changed the node since it had this version.
func (n *Node) setCordon(ctx context.Context, log func(string), version string, cordon bool) error {
	var mark any // null removes it
	if cordon {
		mark = "true"
	}
	type object = map[string]any
	patch, _ := json.Marshal(object{ // these types can be encoded
		"metadata": object{"resourceVersion": version, "annotations": object{cordonAnnotation: mark}},
		"spec":     object{"unschedulable": cordon},
	})
	_, err := n.kubectl(ctx, log, "patch", "node", n.name, "--type=merge", "--patch="+string(patch))
	return err
}

// cordonAttempts is how often the agent tries to cordon a node that others write too, such as its kubelet.
const cordonAttempts = 3

// cordon cordons the node, unless it is cordoned.
func (n *Node) cordon(ctx context.Context, log func(string)) error {
	for attempt := 1; ; attempt++ {
		s, err := n.state(ctx)
		if err != nil || s.cordoned {
			return err
		}
		if err = n.setCordon(ctx, log, s.version, true); err == nil || attempt == cordonAttempts {
			return err
		}
	}
}

// Drain cordons the node and evicts its pods. It waits while a disruption budget forbids an eviction.
func (n *Node) Drain(ctx context.Context, log func(string)) error {
	if err := n.cordon(ctx, log); err != nil {
		return err
	}
	_, err := n.kubectl(ctx, log, append([]string{"drain", n.name, "--ignore-daemonsets", "--delete-emptydir-data"}, n.settings.DrainFlags...)...)
	return err
}

// Uncordon undoes the agent's cordon, if there is one. A node that was deleted has none.
func (n *Node) Uncordon(ctx context.Context, log func(string)) error {
	s, err := n.state(ctx, "--ignore-not-found")
	if err != nil || !s.cordonedByUs {
		return err
	}
	return n.setCordon(ctx, log, s.version, false)
}

// CheckReady is the health check of a drained node; one that is not cordoned is at work already. After a quick reboot a
// node is still Ready from the boot before, even if its kubelet does not start.
func (n *Node) CheckReady(ctx context.Context) error {
	s, err := n.state(ctx)
	if err != nil || !s.cordoned {
		return err
	}
	bootID, err := input.ReadFile(n.bootIDFile, input.MaxTextBytes)
	switch {
	case err != nil:
		return err
	case s.bootID != strings.TrimSpace(string(bootID)):
		return health.AsOutage(fmt.Errorf("the kubelet of %s has not reported since the boot", n.name))
	case !s.ready:
		return health.AsOutage(fmt.Errorf("the node %s is not Ready", n.name))
	}
	return nil
}

// AskBlockers returns the pods that forbid a reboot. It fails if the node cannot be read: such a machine must not take
// a slot, which it would keep until it can uncordon.
func (n *Node) AskBlockers(ctx context.Context) (why []string, err error) {
	if _, err := n.state(ctx); err != nil {
		return nil, err
	}
	for _, selector := range n.settings.BlockingPods {
		pods, err := n.kubectl(ctx, nil, "get", "pods", "--all-namespaces", "--selector="+selector,
			"--field-selector=spec.nodeName="+n.name+",status.phase!=Succeeded,status.phase!=Failed",
			`--output=jsonpath={range .items[*]}{.metadata.namespace}/{.metadata.name} {end}`)
		if err != nil {
			return why, err
		}
		for pod := range strings.FieldsSeq(pods) {
			why = append(why, fmt.Sprintf("the pod %s matches %s", pod, selector))
		}
	}
	return why, nil
}
