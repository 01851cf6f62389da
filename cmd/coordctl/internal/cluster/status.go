package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/cmd/coordctl/internal/output"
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

func statusCommand(f *pflag.FlagSet) cli.Command {
	prefix := f.String("locksmith-prefix", reserved.Locksmith, "store.prefix of locksmithd")
	all := f.Bool("all", false, "show each problem in full, also if they do not fit on one screen")
	return cli.Command{
		Use:   "status [AREA...]",
		Short: "Show whether all is well, and what to do if not",
		Long: `Show whether all is well with the cluster and with what runs on it. Problems come first, each with its cause and the
commands that help. Then each area has a line. Name areas to check only those:

  ` + strings.Join(areaNames(), ", ") + `

The command changes nothing. It answers within 3 seconds, even if members hang or the quorum is lost; --command-timeout
allows more. What it cannot see is unknown: credentials with --role status-viewer see all. etcd does not report its disks,
protection or backups, so name the other areas there.

Pass the same --endpoints as your clients to check those too. The suggested commands are for the packages: in containers
or pods, use the equivalents of that platform. A cluster that is still forming is NOT READY, with exit code 2.

In json, the code of each problem is stable; the texts are not.

Exit codes:
  0  all is well
  1  there is a warning
  2  there is a critical problem
  3  no problem was found but something is unknown, or the check cannot run`,
		Example: `  coordctl status
  coordctl status members space -w json`,
		Formats: "json, simple, table", // the last two are the same
		Needs:   func(r cli.Request) string { return r.RoleAdvice(reserved.RoleStatusViewer) },
		Args:    cli.AnyArguments,
		Check:   checkAreas,
		Edit:    failAsUnknown,
		Run: func(r cli.Request) error {
			report, err := askHealth(r, *prefix)
			if err != nil {
				return exit.WithCode(exitUnknown, r.ExplainRefusal(err))
			}
			if len(r.Args) > 0 {
				report = report.Only(areasOf(r.Args)...)
			}
			if err := r.Print(output.Result{JSON: report, Text: func(t *output.Text) { writeHealth(t, report, *all) }}); err != nil {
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
		if err == nil || errors.Is(err, exit.ErrReported) {
			return err
		}
		why := "the check cannot run: " + line.Of(cli.ErrorText(err), maxReasonBytes)
		if cmd.Flag("write-out").Value.String() == "json" {
			_ = json.NewEncoder(cmd.OutOrStdout()).Encode(health.Unchecked(why)) // the first error matters more
		} else {
			fmt.Fprintln(cmd.OutOrStdout(), "UNKNOWN:", why)
		}
		return exit.WithCode(exitUnknown, err)
	}
	run := cmd.RunE
	cmd.ValidArgs = areaNames()
	cmd.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error { return unknown(cmd, cli.UsageError(cmd, err)) })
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

func checkAreas(r cli.Request) error {
	for _, name := range r.Args {
		if !slices.Contains(areaNames(), name) {
			return exit.BadArguments("%q is no area: give %s", name, strings.Join(areaNames(), ", "))
		}
	}
	return nil
}

func exitWith(state health.State) error {
	switch state {
	case health.Warning:
		return exit.WithCode(exitWarning, exit.ErrReported)
	case health.Critical:
		return exit.WithCode(exitCritical, exit.ErrReported)
	case health.Unknown:
		return exit.WithCode(exitUnknown, exit.ErrReported)
	}
	return nil
}

// timeBesideProbe is the part of the timeout that a probe leaves for finding the members. It may take all the rest.
const timeBesideProbe = 2 * time.Second

// askHealth returns the report. It fails if this command's own settings keep it from the cluster.
func askHealth(r cli.Request, locksmithPrefix string) (*health.Report, error) {
	cfg, err := r.Config()
	if err != nil {
		return nil, err
	}
	if len(r.Addresses) == 0 {
		return nil, clientv3.ErrNoAvailableEndpoints
	}
	timeout := health.DefaultTimeout
	if r.Changed("command-timeout") {
		timeout = r.CommandTimeout
	}
	cfg.DialTimeout = timeout
	ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Ctx), timeout) // refused connections are a finding
	defer cancel()
	ctx = diagnose.WithProbeTimeout(ctx, timeout-timeBesideProbe)

	report, err := health.Check(ctx, health.Cluster{
		Timeout:   timeout,
		Endpoints: r.Addresses, User: cfg.Username, Password: cfg.Password, LocksmithPrefix: locksmithPrefix, InPod: health.InPod(),
		Probe: func(ctx context.Context, url string) error { return diagnose.Probe(ctx, url, cfg.TLS) },
		Rejects: func(ctx context.Context, endpoint string) bool {
			return diagnose.AllReject(ctx, []string{endpoint}, cfg.TLS)
		},
		Connect: func(ctx context.Context, endpoint string, logIn bool) (health.Connection, error) {
			return connectUntil(ctx, r.Session, cfg, endpoint, logIn)
		},
	})
	isUnreachable := func(p health.Problem) bool { return p.Code == health.Unreachable }
	if err != nil || !slices.ContainsFunc(report.Problems, isUnreachable) {
		return report, err
	}
	if missing := r.DiagnoseSecret(ctx, r.Addresses...); missing != nil {
		return nil, missing
	}
	if diagnose.AllReject(ctx, r.Addresses, cfg.TLS) {
		_, problems := diagnose.ProbeAll(ctx, r.Addresses, cfg.TLS)
		return nil, errors.New(problems)
	}
	return report, nil
}

// connectUntil implements health.Cluster.Connect.
func connectUntil(ctx context.Context, s *cli.Session, cfg clientv3.Config, endpoint string, logIn bool) (health.Connection, error) {
	if !logIn {
		cfg.Username, cfg.Password = "", ""
	}
	c, err := s.NewClientUntil(ctx, cfg, endpoint)
	if err != nil {
		return health.Connection{}, err
	}
	return health.Connection{Client: c, Conn: c.ActiveConnection()}, nil
}
