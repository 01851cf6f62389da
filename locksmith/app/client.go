package app

import (
	"cmp"
	"fmt"
	"io"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/operator"
	"github.com/coordd/coordd/locksmith/operator/render"
	"github.com/coordd/coordd/locksmith/operator/report"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/input"
)

// Client runs the commands of an operator. Where its methods take the name of a machine, that is a host name or an id.
type Client struct {
	Store   *clientv3.Client
	Prefix  string
	Group   *slots.Group  // in Store, below Prefix
	Timeout time.Duration // of one exchange with the store, in calls that wait or take a machine down
	DryRun  bool          // nothing changes; Group must be in a dry run too
	Force   bool          // lock and reboot only warn of some rules that protect data
	By      string        // the operator, for the history

	Notes      io.Writer // gets warnings and progress as they arise
	IsTerminal bool      // the text of results goes to a terminal
	Command    string    // the arguments of locksmithctl without --group, quoted for a shell; advice repeats them
}

// CommandFor returns the command line that repeats Command for another group.
func (c *Client) CommandFor(group string) string {
	return line.Printable("locksmithctl --group " + input.ShellWord(group) + " " + cmp.Or(c.Command, "COMMAND"))
}

func (c *Client) warn(format string, args ...any) {
	fmt.Fprintf(c.Notes, "Warning: "+format+"\n", args...)
}

func (c *Client) warnOfEach(warnings []string) {
	for _, warning := range warnings {
		c.warn("%s", line.Printable(warning))
	}
}

func (c *Client) remark(r operator.Remarks) {
	render.Notes(c.Notes, r.Notes)
	c.warnOfEach(r.Warnings)
}

// did says what a change did or, in a dry run, would do. It returns the error of a change that failed.
func (c *Client) did(err error, value any, would, done string) (*Result, error) {
	if err != nil {
		return nil, err
	}
	if c.DryRun {
		done = would
	}
	return say(value, "%s", done), nil
}

// scope returns the group or, with cluster, all groups. name is its name for operators.
func (c *Client) scope(cluster bool) (what *slots.Scope, name string) {
	if cluster {
		return c.Group.Fleet, "the cluster"
	}
	return &c.Group.Scope, "group " + c.Group.Name()
}

func (c *Client) reports() *report.Reader {
	reader := report.NewReader(c.Store, c.Prefix)
	if c.DryRun {
		return reader.DryRun()
	}
	return reader
}

func (c *Client) actions() *operator.Actions {
	return &operator.Actions{Reports: c.reports(), Group: c.Group, By: c.By}
}
