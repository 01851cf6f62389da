package host

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/host/command"
	"github.com/coordd/coordd/locksmith/internal/host/kubernetes"
	"github.com/coordd/coordd/recipes/human"
)

const maxVariable = 1 << 10 // bytes

// Hooks runs the operator's programs of one side, "before" or "after" a reboot: those that drain
// the machine, or those that give it work again. They get the variables, with the prefix LOCKSMITH_,
// and their output goes to the log. They run one after another, until one exits with a code other than
// 0, cannot be started, or exceeds its timeout. proceed, if not nil, is called before each, and ends them with its error.
//
// The programs after a reboot must work when there is nothing to undo, and more than once. They also
// run if a program before the reboot has failed or the reboot did not happen, so that no machine stays
// drained without need. They run again if the agent was restarted while they ran.
func (h *Host) Hooks(ctx context.Context, side string, variables map[string]string, proceed func() error) error {
	c := &h.Settings.Hooks
	env := []string{"LOCKSMITH_HOOK=" + side}
	for name, value := range variables {
		value = strings.ReplaceAll(value, "\x00", " ") // a zero byte would keep the program from starting
		env = append(env, "LOCKSMITH_"+name+"="+strings.ToValidUTF8(value[:min(len(value), maxVariable)], ""))
	}
	for _, argv := range h.Settings.HooksOf(side) {
		if proceed != nil {
			if err := proceed(); err != nil {
				return err
			}
		}
		log := h.Log.With("hook", side, "program", argv[0])
		start := time.Now()
		bounded, cancel := human.WithTimeout(ctx, c.Timeout)
		err := h.runHook(bounded, argv, command.Options{Env: env, Line: func(line string) { log.Info(line) }})
		cancel()
		if err != nil {
			return fmt.Errorf("hooks: %s: %w", side, err)
		}
		log.Info("hook finished", "took", time.Since(start).Round(time.Millisecond))
	}
	return nil
}

// runHook runs a built-in hook or a program.
func (h *Host) runHook(ctx context.Context, argv []string, o command.Options) error {
	node := kubernetes.Local(h.Settings, h.StateDir)
	switch argv[0] {
	case config.HookDrain:
		return node.Drain(ctx, o.Line)
	case config.HookUncordon:
		return node.Uncordon(ctx, o.Line)
	}

	o.Env = append(o.Env, node.Env()...)
	return command.Check(ctx, argv, o)
}
