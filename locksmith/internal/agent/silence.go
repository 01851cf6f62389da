package agent

import "context"

// A reboot makes the alerts of a machine fire. With the setting for that, the agent silences them while the machine is down.

// silence keeps a planned outage from paging anybody. A silence expires by itself, so the agent renews it before each step of the
// outage. If that fails, the machine goes down all the same.
func (a *Agent) silence(ctx context.Context) {
	a.Warn("cannot silence the alerts of this machine", a.Machine.Silence(ctx, a.Self, a.requests.Wanted))
}

// unsilence ends the silence when the machine has passed its checks, or has failed.
func (a *Agent) unsilence(ctx context.Context, isHealthy bool) {
	a.Warn("cannot end the silence of this machine; it expires by itself", a.Machine.Unsilence(ctx, a.Self, isHealthy))
}
