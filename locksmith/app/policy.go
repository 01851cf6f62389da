package app

import (
	"context"
	"io"

	"github.com/coordd/coordd/locksmith/operator/render"
	"github.com/coordd/coordd/locksmith/slots"
)

// Policy shows the policy of the group, or of the cluster, after a change. change reports whether it sets anything, and may
// be called several times.
func (c *Client) Policy(ctx context.Context, cluster bool, change func(*slots.Policy, *slots.Schedule) bool) (*Result, error) {
	p, err := c.actions().ChangePolicy(ctx, cluster, change)
	if err != nil {
		return nil, err
	}
	c.remark(p.Remarks)
	return show(p, func(w io.Writer) { render.Policy(w, &p.Policy, &p.Schedule, cluster) }), nil
}

// Pause stops the grants of the group, or of the cluster.
func (c *Client) Pause(ctx context.Context, cluster bool, reason string) (*Result, error) {
	p, err := c.actions().Pause(ctx, cluster, reason)
	if err != nil {
		return nil, err
	}
	c.warnOfEach(p.Warnings)
	_, name := c.scope(cluster)
	return c.did(nil, p, "Would pause "+name+".\n", "Paused "+name+".\n")
}

// Resume ends a pause, and resets the circuit breaker.
func (c *Client) Resume(ctx context.Context, cluster bool) (*Result, error) {
	was, err := c.actions().Resume(ctx, cluster)
	if err != nil {
		return nil, err
	}
	c.remark(was.Remarks)
	_, name := c.scope(cluster)
	if !was.HasEffect() {
		return say(was, "%s is not paused.\n", name), nil
	}
	if was.Pause == nil {
		name += ", which is not paused: this only resets its count of failed returns"
	}
	return c.did(nil, was, "Would resume "+name+".\n", "Resumed "+name+".\n")
}
