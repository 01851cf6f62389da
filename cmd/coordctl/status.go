package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/cmd/internal/diagnose"
	"github.com/coordd/coordd/cmd/internal/health"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/proto/reserved"
)

// The exit codes of status are those of monitoring plugins. All is well with 0.
const (
	exitWarning  = 1
	exitCritical = 2
	exitUnknown  = 3
)

func statusCommand(f *pflag.FlagSet) command {
	prefix := f.String("locksmith-prefix", reserved.Locksmith, "store.prefix of locksmithd")
	all := f.Bool("all", false, "show each problem in full, also if they do not fit on one screen")
	return command{
		use:   "status [AREA...]",
		short: "Show whether all is well, and what to do if not",
		long: `Show whether all is well with the cluster and with what runs on it. Problems come first, each with its cause and the
commands that help. Then each area has a line. Name areas to check only those:

  ` + strings.Join(areaNames(), ", ") + `

The command changes nothing. It answers within 3 seconds, also if members hang or the quorum is lost; --command-timeout
allows more. What it cannot see is unknown: credentials with --role status-viewer see all. etcd does not tell its disks,
its protection and its backups.

In json, the code of each problem is stable; the texts are not.

Exit codes:
  0  all is well
  1  there is a warning
  2  there is a critical problem
  3  no problem was found but something is unknown, or the check cannot run`,
		example: `  coordctl status
  coordctl status members space -w json`,
		formats: "json, simple, table", // the last two are the same
		args:    anyArguments,
		check:   checkAreas,
		edit:    failAsUnknown,
		run: func(r request) error {
			report, err := askHealth(r, *prefix)
			if err != nil {
				return withCode(exitUnknown, r.explainRefusal(err))
			}
			if len(r.args) > 0 {
				report = report.Only(areasOf(r.args)...)
			}
			if err := r.print(result{json: report, text: func(t *text) { t.health(report, *all) }}); err != nil {
				return err
			}
			return exitWith(report.State)
		},
	}
}

// failAsUnknown makes each failure of the command one that a monitoring system understands: it reads only the exit code and
// standard output.
func failAsUnknown(cmd *cobra.Command) {
	unknown := func(cmd *cobra.Command, err error) error {
		if err == nil || errors.Is(err, errReported) {
			return err
		}
		why := "the check cannot run: " + line.Of(errorText(err), maxReasonBytes)
		if cmd.Flag("write-out").Value.String() == "json" {
			_ = json.NewEncoder(cmd.OutOrStdout()).Encode(health.Unchecked(why)) // the first error matters more
		} else {
			fmt.Fprintln(cmd.OutOrStdout(), "UNKNOWN:", why)
		}
		return withCode(exitUnknown, err)
	}
	run := cmd.RunE
	cmd.ValidArgs = areaNames()
	cmd.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error { return unknown(cmd, usageError(cmd, err)) })
	cmd.PersistentPreRunE = func(cmd *cobra.Command, args []string) error {
		return unknown(cmd, cmd.Root().PersistentPreRunE(cmd, args))
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error { return unknown(cmd, run(cmd, args)) }
}

const maxReasonBytes = 200

func areaNames() (names []string) {
	for _, area := range health.Areas() {
		names = append(names, string(area))
	}
	return names
}

func areasOf(names []string) (areas []health.Area) {
	for _, name := range names {
		areas = append(areas, health.Area(name))
	}
	return areas
}

func checkAreas(r request) error {
	for _, name := range r.args {
		if !slices.Contains(areaNames(), name) {
			return badArguments("%q is no area: give %s", name, strings.Join(areaNames(), ", "))
		}
	}
	return nil
}

func exitWith(state health.State) error {
	switch state {
	case health.Warning:
		return withCode(exitWarning, errReported)
	case health.Critical:
		return withCode(exitCritical, errReported)
	case health.Unknown:
		return withCode(exitUnknown, errReported)
	}
	return nil
}

// askHealth returns the report. It fails if this command's own settings keep it from the cluster.
func askHealth(r request, locksmithPrefix string) (*health.Report, error) {
	cfg, err := r.shared()
	if err != nil {
		return nil, err
	}
	if len(r.endpoints) == 0 {
		return nil, clientv3.ErrNoAvailableEndpoints
	}
	timeout := health.DefaultTimeout
	if r.changed("command-timeout") {
		timeout = r.commandTimeout
	}
	cfg.DialTimeout = timeout
	ctx, cancel := context.WithTimeout(context.WithoutCancel(r.ctx), timeout) // refused connections are a finding
	defer cancel()
	report, err := health.Check(ctx, health.Cluster{
		Endpoints: r.endpoints, User: cfg.Username, Password: cfg.Password, LocksmithPrefix: locksmithPrefix,
		Probe: func(ctx context.Context, url string) error { return diagnose.Probe(ctx, url, cfg.TLS) },
		Rejects: func(ctx context.Context, endpoint string) bool {
			return diagnose.AllReject(ctx, []string{endpoint}, cfg.TLS)
		},
		Connect: func(ctx context.Context, endpoint string, logIn bool) (health.Connection, error) {
			return r.connectUntil(ctx, cfg, endpoint, logIn)
		},
	})
	isUnreachable := func(p health.Problem) bool { return p.Code == health.Unreachable }
	if err != nil || !slices.ContainsFunc(report.Problems, isUnreachable) {
		return report, err
	}
	if missing := r.diagnoseSecret(ctx, r.endpoints...); missing != nil {
		return nil, missing
	}
	if diagnose.AllReject(ctx, r.endpoints, cfg.TLS) {
		_, problems := diagnose.ProbeAll(ctx, r.endpoints, cfg.TLS)
		return nil, errors.New(problems)
	}
	return report, nil
}

// connectUntil implements health.Cluster.Connect.
func (s *session) connectUntil(ctx context.Context, cfg clientv3.Config, endpoint string, logIn bool) (health.Connection, error) {
	if !logIn {
		cfg.Username, cfg.Password = "", ""
	}
	c, err := s.clientUntil(ctx, cfg, endpoint)
	if err != nil {
		return health.Connection{}, err
	}
	return health.Connection{Client: c, Conn: c.ActiveConnection()}, nil
}
