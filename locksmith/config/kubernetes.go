package config

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/setting"
	"github.com/coordd/coordd/recipes/human"
	"github.com/coordd/coordd/recipes/input"
)

// Kubernetes says how the machine's node leaves its cluster for a reboot. The agent runs kubectl for that.
type Kubernetes struct {
	// Drain cordons and drains the node before a reboot, and restores it afterwards.
	Drain bool `yaml:"drain"`
	// Node names the node. Without it, the name is the host name in lower case, as the kubelet registers it.
	Node string `yaml:"node"`
	// Kubeconfig names the kubeconfig file, by its absolute path. Without it, kubectl uses its own default.
	Kubeconfig string `yaml:"kubeconfig"`
	// DrainFlags lists further flags for 'kubectl drain'.
	DrainFlags []string `yaml:"drain_flags"`
	// RebootDelay sets a pause between the drain and the reboot.
	RebootDelay time.Duration `yaml:"reboot_delay"`
	// BlockingPods lists label selectors. A pod on the node that matches one forbids the reboot.
	BlockingPods []string `yaml:"blocking_pods"`
}

// IsUsed reports whether the agent needs kubectl.
func (k *Kubernetes) IsUsed() bool { return k.Drain || len(k.BlockingPods) > 0 }

// The names of the hooks that are built into the agent.
const (
	HookDrain    = "kubernetes: drain"
	HookUncordon = "kubernetes: uncordon"
)

// HooksOf returns the hooks of one side, "before" or "after" a reboot, in the order in which they run. The node is
// drained after the operator's hooks, and restored before them.
func (c *Config) HooksOf(side string) [][]string {
	var drain, restore [][]string
	if k := &c.Kubernetes; k.Drain {
		drain, restore = [][]string{{HookDrain}}, [][]string{{HookUncordon}}
		if k.RebootDelay > 0 {
			drain = append(drain, []string{"sleep", strconv.FormatFloat(k.RebootDelay.Seconds(), 'f', -1, 64)})
		}
	}
	if side == "before" {
		return slices.Concat(c.Hooks.Before, drain)
	}
	return slices.Concat(restore, c.Hooks.After)
}

func (k *Kubernetes) validate(f *setting.Errors, hookTimeout time.Duration) {
	isIdle := !k.IsUsed() && (k.Node != "" || k.Kubeconfig != "") || !k.Drain && (len(k.DrainFlags) > 0 || k.RebootDelay != 0)
	f.If(isIdle, "kubernetes.drain", "it is false, but other kubernetes settings need it")
	f.Add("kubernetes.node", setting.Text(k.Node))
	f.If(strings.HasPrefix(k.Node, "-") || k.Node != strings.ToLower(k.Node),
		"kubernetes.node", "%q is not the name of a node: see kubectl get nodes", k.Node)
	f.IfSet("kubernetes.kubeconfig", k.Kubeconfig, setting.Absolute)
	for i, flag := range k.DrainFlags { // any other word would be the name of one more node to drain
		f.If(!strings.HasPrefix(flag, "--") || flag == "--", fmt.Sprintf("kubernetes.drain_flags[%d]", i), "%q must be --flag or --flag=value", flag)
	}
	f.If(k.RebootDelay < 0 || k.RebootDelay > 0 && k.RebootDelay >= hookTimeout,
		"kubernetes.reboot_delay", "%v must be 0s or more, and below hooks.timeout", human.Duration(k.RebootDelay))
	for i, selector := range k.BlockingPods {
		f.If(strings.TrimSpace(selector) == "", fmt.Sprintf("kubernetes.blocking_pods[%d]", i), "it is empty, and would match every pod")
		f.Add(fmt.Sprintf("kubernetes.blocking_pods[%d]", i), checkSelector(selector))
	}
}

// checkSelector refuses a list of values that is written as a selector. Its commas mean "and", so it would match no pod.
func checkSelector(selector string) error {
	values := map[string]string{}
	for _, term := range input.List(selector) {
		key, value, isEquality := strings.Cut(strings.NewReplacer("==", "=", " ", "").Replace(term), "=")
		if !isEquality || strings.HasSuffix(key, "!") {
			continue
		}
		if other, ok := values[key]; ok && other != value {
			return fmt.Errorf("%q matches no pod, since a comma means and: write '%s in (%s,%s)'", selector, key, other, value)
		}
		values[key] = value
	}
	return nil
}
