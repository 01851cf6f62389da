package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/control"
	"github.com/coordd/coordd/locksmith/operator/notify"
)

// TestNotification has the running agent, or else this process, send a message to the webhook.
func TestNotification(ctx context.Context, in config.Input, out io.Writer) error {
	report, err := control.Report{}, control.ErrNoAgent
	if !in.HasOverrides() {
		ctx, cancel := context.WithTimeout(ctx, reloadTimeout)
		defer cancel()
		report, err = control.TestNotification(ctx, in.Environ)
	}
	if errors.Is(err, control.ErrNoAgent) {
		report, err = testHere(ctx, in)
	}
	if err != nil {
		return err
	}
	if report.Failed != "" {
		return errors.New("locksmithd: " + report.Failed)
	}
	return printReport(out, report)
}

func testHere(ctx context.Context, in config.Input) (control.Report, error) {
	loaded, err := config.Load(in)
	if err != nil {
		return control.Report{}, err
	}
	return testNotification(ctx, &loaded.Config, "this command, outside the agent's sandbox"), nil
}

// testNotification sends the test message. by says which process does.
func testNotification(ctx context.Context, c *config.Config, by string) control.Report {
	if !c.Notify.IsSet() {
		return control.Report{Failed: "there is no webhook: set notify.format and notify.url_file"}
	}
	hostname, _ := os.Hostname() // the message does without
	e := notify.Test(c.Machine.Group, cmp.Or(c.Machine.Hostname, hostname), time.Now())
	warnings := ""
	for _, warning := range c.Notify.URLWarnings() {
		warnings += "\nWarning: " + warning
	}
	if err := notify.Send(ctx, &c.Notify, e); err != nil {
		return control.Report{Failed: err.Error() + warnings}
	}
	return control.Report{Text: fmt.Sprintf("The webhook has accepted event %s, sent by %s.%s\n", e.ID, by, warnings)}
}

// notifier returns the configuration of the machine's notifier, or nil if it has none.
func (p *agentSetup) notifier() *notify.Config {
	if p.Group == nil || !p.Settings.Notify.IsSet() {
		return nil
	}
	return &notify.Config{
		Settings: &p.Settings.Notify, Client: p.store.client, Prefix: p.Settings.Store.Prefix, Group: p.Group.Name(), Name: p.Self.Hostname, Log: p.Log,
		IsCutOff: p.Group.IsCutOff,
	}
}

// checkNotifier says who sends the notifications of the group. It sends nothing.
func (p *agentSetup) checkNotifier(ctx context.Context, say func(what, format string, args ...any)) {
	c := p.notifier()
	if c == nil {
		return
	}
	if _, err := c.Settings.ReadURL(); err != nil {
		say("notify", "%v", err)
	}
	sender, waiting, err := c.State(ctx)
	if err != nil {
		say("notify", "no answer: %v", err)
		return
	}
	say("notify", "%s sends the messages of the group now; %d wait", cmp.Or(sender, "nobody"), waiting)
}
