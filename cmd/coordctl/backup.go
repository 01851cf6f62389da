package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/coordd/backup"
	"github.com/coordd/coordd/coordd/restore"
	"github.com/coordd/coordd/proto/coordv1"
)

func newBackupCommand(s *session) *cobra.Command {
	return parent(&cobra.Command{
		Use:   "backup <command>",
		Short: "Keep a continuous backup, from which any moment can be restored",
		Long: `Keep a continuous backup in a directory: a base, which is an ordinary backup, and then logs with every change.
coordctl snapshot restore restores any moment from it.`,
		Example: `  coordctl backup run /backup/coordd --keep 7d
  coordctl backup list /backup/coordd
  coordctl snapshot restore /backup/coordd --at '10 minutes ago' --data-dir /var/lib/coordd`,
	}, newBackupRunCommand(s), newBackupListCommand(s), newBackupVerifyCommand(s), newBackupThinCommand(s))
}

func oneDirectory(cmd *cobra.Command, args []string) error {
	if len(args) != 1 || args[0] == "" {
		return badArguments("%s needs exactly one argument, the directory of the backup, but got %q", cmd.CommandPath(), args)
	}
	return nil
}

// parseKeep reads the value of --keep.
func parseKeep(text string) (time.Duration, error) {
	now := time.Now()
	oldest, err := parseMoment(text, now)
	if err != nil || !isRelative(text) || !oldest.Before(now) {
		return 0, badArguments("--keep must say how long to keep, such as 7d or 36h, not %q", text)
	}
	return now.Sub(oldest), nil
}

// isRelative reports whether a valid moment depends on the current time.
func isRelative(text string) bool {
	one, _ := parseMoment(text, time.Unix(0, 0))
	other, _ := parseMoment(text, time.Unix(1, 0))
	return !one.Equal(other)
}

func newBackupRunCommand(s *session) *cobra.Command {
	var keep string
	cmd := &cobra.Command{
		Use:   "run <directory>",
		Short: "Save every change within a second, until interrupted",
		Long: `Save a base, and then every change within a second. Files never change, so any tool can copy them elsewhere; leave out
*.part. Without writes there are no new files. A new base follows daily, or when the logs outgrow the last one.

Name all members in --endpoints: if one fails, the backup continues with the next. A restart continues where the directory
ends. If the members no longer have the log from there, they send only the newer revisions. A cluster that was restored or
replaced begins a new series, in a subdirectory of its own. Several backups may run, also into one directory.

With users enabled, the command needs role root, and fails when the user loses it. The files are not encrypted.`,
		Example: `  coordctl --endpoints 10.0.0.1:2379,10.0.0.2:2379,10.0.0.3:2379 backup run /backup/coordd --keep 7d
  systemctl enable --now coordd-backup`,
		Args: oneDirectory,
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			cfg := backup.Config{
				Dir: backup.OSDir(args[0]), Endpoints: s.endpoints, Connect: s.historyOf, Patience: s.commandTimeout,
				Logger: slog.New(slog.NewTextHandler(cmd.ErrOrStderr(), nil)),
			}
			if keep != "" {
				if cfg.Keep, err = parseKeep(keep); err != nil {
					return err
				}
			}
			if len(s.endpoints) == 0 {
				return clientv3.ErrNoAvailableEndpoints
			}
			if _, err := s.config(s.endpoints); err != nil { // Run would try wrong flags again and again
				return err
			}
			ctx, stop := untilInterrupted(cmd.Context())
			defer stop()
			if err = backup.Run(ctx, cfg); status.Code(err) == codes.Unimplemented {
				return errors.New("this server feeds no continuous backup: it is etcd, an earlier release of coordd, or has --namespace; use `coordctl snapshot save`")
			}
			return rpctypes.Error(err)
		},
	}
	cmd.Flags().StringVar(&keep, "keep", "", "thin out every hour, as backup thin does, and keep this long: 7d, 36h (default: delete nothing)")
	return cmd
}

// historyOf connects to one endpoint until ctx ends.
func (s *session) historyOf(ctx context.Context, endpoint string) (coordv1.HistoryClient, error) {
	c, err := s.client(endpoint)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { c.Close() })
	return coordv1.NewHistoryClient(c.ActiveConnection()), nil
}

func newBackupListCommand(s *session) *cobra.Command {
	return &cobra.Command{
		Annotations: map[string]string{offline: "yes"},
		Use:         "list <directory>",
		Short:       "Show which moments can be restored",
		Long: `Show the ranges of revisions and times that can be restored, oldest first. What lies between two ranges cannot. This
command reads only the names of the files; backup verify checks their content.`,
		Example: `  coordctl backup list /backup/coordd -w table`,
		RunE: s.showing(rangesResult{}, oneDirectory, func(p *printer, _ *cobra.Command, args []string) error {
			ranges, err := backup.OSDir(args[0]).List()
			if err != nil {
				return err
			}
			return p.print(rangesResult{ranges})
		}),
	}
}

type rangesResult struct {
	Ranges []backup.Range `json:"ranges"`
}

func (r rangesResult) simple(t *text) {
	if len(r.Ranges) == 0 {
		t.line("Nothing can be restored")
	}
	for _, one := range r.Ranges {
		t.line(one.String())
	}
}

func (r rangesResult) fields(t *text) {
	for _, one := range r.Ranges {
		t.quoted("Series", one.Series)
		t.field("FirstRevision", one.FirstRevision)
		t.field("LastRevision", one.LastRevision)
		t.quoted("FirstTime", one.FirstTime.Format(backup.TimeFormat))
		t.quoted("LastTime", one.LastTime.Format(backup.TimeFormat))
	}
}

func (r rangesResult) table(*text) (header []string, rows [][]any) {
	for _, one := range r.Ranges {
		rows = append(rows, []any{
			one.Series, one.FirstRevision, one.LastRevision, one.FirstTime.Format(backup.TimeFormat), one.LastTime.Format(backup.TimeFormat),
		})
	}
	return []string{"series", "first revision", "last revision", "first time", "last time"}, rows
}

func newBackupVerifyCommand(s *session) *cobra.Command {
	return &cobra.Command{
		Annotations: map[string]string{offline: "yes"},
		Use:         "verify <directory>",
		Short:       "Check every file by a trial restore",
		Long: `Check every file, apply all logs to copies of the bases, and compare the results with the hashes of the cluster. Then show
what can be restored. The exit code is 6 if a file is damaged or missing. Missing newest files look like an earlier end.

The copy takes as much space in $TMPDIR as the store of a member.`,
		Example: `  coordctl backup verify /backup/coordd`,
		RunE: s.showing(rangesResult{}, oneDirectory, func(p *printer, cmd *cobra.Command, args []string) error {
			scratch, err := os.MkdirTemp("", "coordctl-verify-")
			if err != nil {
				return err
			}
			defer os.RemoveAll(scratch)
			stop := showElapsed(cmd.ErrOrStderr(), "Verifying "+args[0])
			ranges, problems, err := backup.OSDir(args[0]).Verify(backup.BoltAt(filepath.Join(scratch, "db")))
			stop()
			if err == nil {
				err = p.print(rangesResult{ranges})
			}
			if err != nil || len(problems) > 0 {
				return errors.Join(err, withCode(exitDamaged, errors.Join(problems...)))
			}
			fmt.Fprintln(cmd.ErrOrStderr(), "No file is damaged or missing")
			return nil
		}),
	}
}

func newBackupThinCommand(s *session) *cobra.Command {
	var keep string
	cmd := &cobra.Command{
		Annotations: map[string]string{offline: "yes"},
		Use:         "thin <directory> --keep TIME",
		Short:       "Delete old files, and join small ones",
		Long: `Delete the files that no moment of the last --keep needs, but never those of the newest state. Join the logs of past hours
into one file for each hour. The backup may be running, and an interruption does no harm.`,
		Example: `  coordctl backup thin /backup/coordd --keep 7d`,
		RunE: s.showing(thinnedResult{}, oneDirectory, func(p *printer, cmd *cobra.Command, args []string) error {
			d, err := parseKeep(keep)
			if err != nil {
				return err
			}
			stop := showElapsed(cmd.ErrOrStderr(), "Thinning "+args[0])
			done, err := backup.OSDir(args[0]).Thin(time.Now(), d)
			stop()
			if err != nil {
				return err
			}
			return p.print(thinnedResult(done))
		}),
	}
	cmd.Flags().StringVar(&keep, "keep", "", "how long every moment must remain: 7d, 36h")
	return cmd
}

type thinnedResult backup.Thinned

func (r thinnedResult) simple(t *text) { t.linef("Deleted %d files, joined %d", r.Deleted, r.Joined) }

func (r thinnedResult) fields(t *text) {
	t.field("Deleted", r.Deleted)
	t.field("Joined", r.Joined)
}

// momentFlags are the flags of snapshot restore for a continuous backup.
type momentFlags struct {
	at       string
	revision int64
}

func (f *momentFlags) bind(fs *pflag.FlagSet) {
	fs.StringVar(&f.at, "at", "", "time to restore from a continuous backup: 2026-12-22T10:00:00Z, '10 minutes ago'")
	fs.Int64Var(&f.revision, "rev", 0, "revision to restore from a continuous backup")
}

func (f *momentFlags) given(cmd *cobra.Command) bool {
	return cmd.Flags().Changed("at") || cmd.Flags().Changed("rev")
}

func (f *momentFlags) moment(cmd *cobra.Command, cfg restore.Config) (m backup.Moment, err error) {
	at, rev := cmd.Flags().Changed("at"), cmd.Flags().Changed("rev")
	if at {
		if m.Time, err = parseMoment(f.at, time.Now()); err != nil {
			return m, err
		}
	}
	m.Revision = f.revision
	switch info, err := os.Stat(cfg.Snapshot); {
	case err == nil && !info.IsDir():
		return m, badArguments("--at and --rev need the directory of `coordctl backup run`, but %s is a file", cfg.Snapshot)
	case at && rev:
		return m, badArguments("give --at or --rev, not both")
	case rev && f.revision < 1 || at && m.Time.Unix() < 0:
		return m, badArguments("--rev must be at least 1, and --at after 1970")
	case cfg.SkipHashCheck:
		return m, badArguments("--skip-hash-check works only with a file, such as a base of this directory")
	case hasOthers(cfg) && !rev && (!at || isRelative(f.at)):
		return m, badArguments("all members must restore the same moment: give --rev, or --at with a date; `coordctl backup list %s` shows both", cfg.Snapshot)
	}
	return m, nil
}

// hasOthers reports whether the new cluster has more than one member.
func hasOthers(cfg restore.Config) bool {
	for member := range strings.SplitSeq(cfg.InitialCluster, ",") {
		if name, _, _ := strings.Cut(member, "="); strings.TrimSpace(name) != cfg.Name {
			return true
		}
	}
	return false
}

// restore restores a moment of a continuous backup.
func (f *momentFlags) restore(cmd *cobra.Command, cfg restore.Config) error {
	m, err := f.moment(cmd, cfg)
	if err != nil {
		return err
	}
	stop := showElapsed(cmd.ErrOrStderr(), "Restoring "+cfg.Snapshot)
	restored, err := restore.Moment(cfg, m)
	stop()
	if errors.Is(err, backup.ErrNoMoment) {
		return &advisedError{err, "give a moment of these ranges with --at or --rev; while nothing is written, a running backup ends at the last write"}
	} else if err != nil {
		return err
	}
	for _, why := range restored.Avoided {
		fmt.Fprintln(cmd.ErrOrStderr(), "Warning: used other files, because", why)
	}
	fmt.Fprintf(cmd.ErrOrStderr(), "Restored revision %d of %s to %s, as member %s\n", restored.Revision, cfg.Snapshot, cfg.DataDir, cfg.Name)
	return nil
}
