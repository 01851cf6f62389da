// Command coordd is a member of a replicated key-value store with the etcd v3 API.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/signal"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
	_ "time/tzdata" // the windows of FleetLock clients name time zones, and not every machine has their rules

	"github.com/coreos/go-systemd/v22/daemon"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"google.golang.org/grpc/grpclog"

	"github.com/coordd/coordd/cmd/internal/build"
	"github.com/coordd/coordd/cmd/internal/diagnose"
	"github.com/coordd/coordd/cmd/internal/environment"
	"github.com/coordd/coordd/cmd/internal/health"
	"github.com/coordd/coordd/cmd/internal/help"
	"github.com/coordd/coordd/cmd/internal/manpages"
	"github.com/coordd/coordd/cmd/internal/plain"
	"github.com/coordd/coordd/coordd"
	"github.com/coordd/coordd/locksmith/operator/webapi"
	"github.com/coordd/coordd/locksmith/setting"
	"github.com/coordd/coordd/recipes/credentials"
	"github.com/coordd/coordd/recipes/input"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	// These signals would end the process: SIGPIPE when the reader of the log exits, SIGHUP from logrotate.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE, syscall.SIGHUP)
	// The libraries behind the JSON API would print a line for each client that disconnects too early.
	grpclog.SetLoggerV2(grpclog.NewLoggerV2(io.Discard, io.Discard, io.Discard))
	cmd := newCommand(os.Stderr)
	cmd.SetArgs(doubleDashes(os.Args[1:], cmd.Flags()))
	if err := cmd.ExecuteContext(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "Error:", explain(err, cmd.Flags()))
		os.Exit(1)
	}
}

// explain returns the text of an error in one line, because operators look at the last line of the log.
func explain(err error, flags *pflag.FlagSet) string {
	text := strings.ReplaceAll(err.Error(), "\n", "; ")
	for _, more := range []string{diagnose.Advise(err), environment.Origins(flags, text)} {
		if more != "" {
			text += "; " + more
		}
	}
	return text
}

func newCommand(stderr io.Writer) *cobra.Command {
	cfg := &settings{Config: coordd.Defaults()}
	cfg.FleetLock.Open = openFleetLock
	cfg.OpenRebootLock = openRebootLock
	cfg.RebootSlots = rebootSlots()
	cfg.OpenReboots = func(r coordd.Reboots) http.Handler { return webapi.New(webapi.Config(r)) }
	cfg.OpenStatus = health.NewHandler
	cmd := &cobra.Command{
		Use:   "coordd [flags]",
		Short: "A member of a replicated key-value store that speaks the etcd v3 API",
		Long: `coordd is a member of a replicated key-value store that speaks the etcd v3 API.

Without flags, it starts a cluster of one member on loopback, with its data in
default.coordd. The flags are those of etcd. You can also set them in the
environment (COORDD_LISTEN_CLIENT_URLS or ETCD_LISTEN_CLIENT_URLS for
--listen-client-urls) and in a configuration file in etcd's format. Flags take
precedence over the environment, and the environment over the file. If a flag
occurs more than once, the last one counts; only --join adds up.

--join lists three machines, and a new cluster starts when all of them run.
Others can join at any time without being listed. A DNS name stands for all its
addresses, which your own certificates must then contain. A machine uses the
listed address that is its own, or else the one from which it reaches the list.
It waits for a late VPN or DNS, and follows when its address changes. Flags such
as --listen-peer-urls override its choice.

A machine needs a secret, certificates that both ports require, or --allow-open
to start a new cluster on the network, even from a backup. A secret with
--allow-plain does not count. The same holds for a member that has so far been
on loopback or protected, and for a machine that joins or observes a cluster
that is not open. A machine that restarts in an open cluster, or joins one,
only logs a warning. So does one that is started under the name etcd, without
--join.

An observer with --observe copies from one of those URLs, if possible not from
the leader. If none answers, it tries the members that its copy names. It opens
no peer port unless you set --listen-peer-urls, which lets other observers
follow it.

Exit codes:
  0  it was told to end, by SIGTERM or SIGINT
  1  it could not start, or it failed; the last line of its log says why`,
		Example: `  # one member, to try it out
  coordd

  # the same command on every machine of a fleet; the cluster chooses three that vote
  coordd --join 10.0.0.1,10.0.0.2,10.0.0.3 --secret-file /etc/coordd/secret

  # the first of three members, as with etcd; the others have their own name and addresses
  coordd --name a --data-dir /var/lib/coordd --secret-file /etc/coordd/secret \
    --listen-client-urls https://10.0.0.1:2379 --advertise-client-urls https://10.0.0.1:2379 \
    --listen-peer-urls https://10.0.0.1:2380 --initial-advertise-peer-urls https://10.0.0.1:2380 \
    --initial-cluster a=https://10.0.0.1:2380,b=https://10.0.0.2:2380,c=https://10.0.0.3:2380

  # clients need a certificate from the given CA
  coordd --listen-client-urls https://10.0.0.1:2379 --advertise-client-urls https://10.0.0.1:2379 \
    --cert-file server.pem --key-file server-key.pem --trusted-ca-file ca.pem --client-cert-auth`,
		Version:       build.Version(),
		Args:          noArgs,
		SilenceUsage:  true,
		SilenceErrors: true,
		RunE:          func(cmd *cobra.Command, _ []string) error { return cfg.run(cmd.Context(), cmd.Flags(), stderr) },
	}
	cmd.SetVersionTemplate(fmt.Sprintf("coordd Version: %s\netcd Version: %s\nAPI version: 3.7\n", build.Version(), coordd.EtcdVersion))
	cmd.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error {
		return fmt.Errorf("%w; see %s --help", err, cmd.CommandPath())
	})
	setUsage(cmd, bindFlags(cmd.Flags(), cfg))
	bindIgnored(cmd.Flags(), ignoredMemberFlags())
	cmd.AddCommand(newGatewayCommand(stderr), newProxyCommand(stderr), newCheckVariablesCommand(), newNoteMistakesCommand(), newCheckBackupCommand())
	environment.AddAliases(cmd)
	manpages.AddCommand(cmd)
	help.Install(cmd, firstScreen)
	return cmd
}

var firstScreen = help.Screen{
	Usage: "[flags]    (without flags, it runs a cluster of one member on loopback)",
	Flags: []help.Flag{
		{Name: "join", Value: "HOST,…", Text: "start or join a cluster; every machine gets the same list"},
		{Name: "secret-file", Value: "FILE", Text: "use TLS and admit no strangers; from 'coordctl secret new'"},
		{Name: "data-dir", Value: "DIR", Text: "where this member keeps its data"},
		{Name: "name", Value: "NAME", Text: "the name of this member"},
		{Name: "zone", Value: "NAME", Text: "its rack or data center; the voters are spread over the zones"},
		{Name: "listen-client-urls", Value: "URL,…", Text: "where it listens for clients"},
		{Name: "advertise-client-urls", Value: "URL,…", Text: "where clients reach it"},
		{Name: "quota-backend-bytes", Value: "SIZE", Text: "how large the store may grow, such as 8GiB"},
		{Name: "config-file", Value: "FILE", Text: "read flags from a file in etcd's format"},
		{Name: "log-level", Value: "LEVEL", Text: "debug, info, warn or error"},
	},
}

// run completes the settings, and runs the member until ctx ends.
func (cfg *settings) run(ctx context.Context, flags *pflag.FlagSet, stderr io.Writer) error {
	unknown, err := cfg.read(flags)
	if err != nil {
		return err
	}
	logs, err := cfg.log.open(stderr)
	if err != nil {
		return err
	}
	if err := cfg.checkMistakes(flags, logs.Logger); err != nil {
		return err
	}
	warnUnused(logs, flags, unknown)
	environment.WarnOfEmpty(logs.Logger, flags, cfg.protections()...)
	if hasTinyQuota(&cfg.Config) {
		logs.Warn("--quota-backend-bytes is less than one request may have; for gigabytes, write 8GiB", "quota_bytes", cfg.QuotaBackendBytes)
	}
	if cfg.rebuild {
		notify(logs.Logger, "STATUS=rebuilding from the other members")
		if err := coordd.Rebuild(ctx, cfg.Config, logs.Logger); err != nil {
			return err
		}
	}
	return serve(ctx, cfg.Config, flags, logs)
}

// defaultURLs returns the lists of URLs that no setting has changed.
func defaultURLs(flags *pflag.FlagSet, cfg *coordd.Config) (lists []*[]string) {
	for name, urls := range map[string]*[]string{
		"listen-peer-urls": &cfg.ListenPeerURLs, "initial-advertise-peer-urls": &cfg.InitialAdvertisePeerURLs,
		"listen-client-urls": &cfg.ListenClientURLs, "advertise-client-urls": &cfg.AdvertiseClientURLs,
	} {
		if !flags.Changed(name) {
			lists = append(lists, urls)
		}
	}
	return lists
}

func withHTTPS(urls []string) (secure []string) {
	for _, u := range urls {
		secure = append(secure, strings.Replace(u, "http://", "https://", 1))
	}
	return secure
}

// clearJoinDefaults removes the defaults of what a machine with --join finds out by itself.
func clearJoinDefaults(flags *pflag.FlagSet, cfg *coordd.Config) {
	for _, urls := range defaultURLs(flags, cfg) {
		*urls = nil
	}
	if !flags.Changed("name") {
		cfg.Name = ""
	}
}

// noArgs refuses arguments that are no flags. The value of a boolean flag needs =.
func noArgs(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	if word := yamlWord(args[0]); word == "true" || word == "false" {
		return fmt.Errorf("%q belongs to no flag: write it with =, such as --pre-vote=%s", args[0], word)
	}
	return fmt.Errorf("unknown command %q; see %s --help", args[0], cmd.CommandPath())
}

// setUsage makes --help show the flags by section.
func setUsage(cmd *cobra.Command, sections []section) {
	inherited := cmd.UsageFunc()
	cmd.SetUsageFunc(func(c *cobra.Command) error {
		if c != cmd {
			return inherited(c)
		}
		out := c.OutOrStderr()
		fmt.Fprintf(out, "Usage:\n  %s\n  coordd [command]\n\nExamples:\n%s\n\nCommands:\n", c.UseLine(), c.Example)
		for _, sub := range c.Commands() {
			if sub.IsAvailableCommand() {
				fmt.Fprintf(out, "  %-11s %s\n", sub.Name(), sub.Short)
			}
		}
		for _, s := range sections {
			fmt.Fprintf(out, "\n%s:\n%s", s.title, s.flags.FlagUsagesWrapped(110))
		}
		_, err := fmt.Fprintln(out, "\nAll other flags of etcd are accepted too, but have no effect. coordd refuses values that ask for something it does not support.")
		return err
	})
}

// hasTinyQuota reports whether the quota seems to lack its unit.
func hasTinyQuota(cfg *coordd.Config) bool {
	return cfg.QuotaBackendBytes > 0 && cfg.QuotaBackendBytes < int64(cfg.MaxRequestBytes)
}

// warnUnused names the settings that change nothing. unknown are variables that match no flag.
func warnUnused(logs *logs, flags *pflag.FlagSet, unknown []string) {
	unknown = slices.DeleteFunc(unknown, func(name string) bool { return name == credentials.Variable }) // it is for clients
	if len(unknown) > 0 {
		logs.Warn("ignoring environment variables that match no flag", "variables", unknown)
	}
	isRead := func(name string) bool { return name == "coordd.env" || name == "backup.env" } // the latter is for coordd-backup.service
	for _, warning := range setting.Unread("/etc/coordd", "coordd.env", isRead, os.Environ()) {
		logs.Warn(warning)
	}
	environment.WarnOfDropped(logs.Logger, flags)
	warnWithoutEffect(logs, flags)
}

// read sets flags from the environment and the configuration file. It returns variables that match no flag.
func (cfg *settings) read(flags *pflag.FlagSet) (unknown []string, err error) {
	if err := cfg.checkSecretFlag(flags); err != nil {
		return nil, err
	}
	for _, prefix := range variablePrefixes {
		more, err := environment.Set(flags, prefix, os.Environ())
		if err != nil {
			return nil, err
		}
		unknown = append(unknown, more...)
	}
	if cfg.configFile != "" {
		if err := readConfigFile(cfg.configFile, flags); err != nil {
			return nil, err
		}
	}
	if flags.Changed("listen-client-urls") && !flags.Changed("advertise-client-urls") && !flags.Changed("join") {
		return nil, errors.New("--listen-client-urls also requires --advertise-client-urls: the URLs at which clients reach this member")
	}
	if len(cfg.Observe) > 0 && !flags.Changed("listen-peer-urls") {
		cfg.ListenPeerURLs = nil // others copy the store from an observer only if its operator wants that
	}
	cfg.noteEmptySecret(flags)
	cfg.allowOpenAsEtcd(os.Args[0], flags)
	if cfg.SecretFile != "" && !cfg.AllowPlain {
		for _, urls := range defaultURLs(flags, &cfg.Config) {
			*urls = withHTTPS(*urls)
		}
	}
	if len(cfg.Join) > 0 {
		clearJoinDefaults(flags, &cfg.Config)
	}
	if flags.Changed("initial-cluster") || flags.Changed("auto-compaction-retention") {
		cfg.DefaultRetention = false // such a cluster keeps its history as etcd would
	}
	return unknown, nil
}

// doubleDashes replaces -name by --name if that is a flag, because etcd accepts both.
func doubleDashes(args []string, flags *pflag.FlagSet) []string {
	out := slices.Clone(args)
	for i, arg := range args {
		name, single := strings.CutPrefix(arg, "-")
		name, _, _ = strings.Cut(name, "=")
		if single && len(name) > 1 && flags.Lookup(name) != nil {
			out[i] = "-" + arg
		}
	}
	return out
}

// serve runs a member, and starts it again when its role in the cluster or its address changes.
func serve(ctx context.Context, cfg coordd.Config, flags *pflag.FlagSet, logs *logs) (err error) {
	if cfg.Sockets, err = inheritedSockets(); err != nil {
		return err
	}
	var given []string
	flags.Visit(func(f *pflag.Flag) { given = append(given, f.Name+"="+f.Value.String()) })
	logs.Info("starting", "version", build.Version(), "api", coordd.EtcdVersion, "settings", given)
	if limit := cgroupLimit(os.DirFS("/")); cfg.MemoryLimit == 0 && limit > 0 {
		cfg.MemoryLimit = max(limit, coordd.MinMemoryLimit)
		logs.Info("using the memory limit of the cgroup", "memory-limit", input.FormatSize(limit))
	}
	if err := raiseTimerSlack(); err != nil {
		logs.Debug("lone writes take more CPU time", "error", err)
	}
	collecting, stop := context.WithCancel(ctx)
	defer stop()
	go (&collector{limit: cfg.MemoryLimit, log: logs.Logger}).run(collecting)
	for started := time.Now(); ; {
		if cfg.Sockets, err = serveOnce(ctx, cfg, logs); !errors.Is(err, coordd.ErrRestart) {
			delayExit(ctx, err, started, logs.Logger)
			return err
		}
	}
}

// serveOnce runs a member until ctx ends or the member fails. After [coordd.ErrRestart], it returns the ports for the next
// start.
func serveOnce(ctx context.Context, cfg coordd.Config, logs *logs) ([]coordd.Socket, error) {
	toggles, hangups := make(chan os.Signal, 1), make(chan os.Signal, 1)
	signal.Notify(toggles, syscall.SIGUSR1)
	signal.Notify(hangups, syscall.SIGHUP)
	defer signal.Stop(toggles)
	defer signal.Stop(hangups)

	cfg.Version = build.Version()
	server, err := coordd.Start(cfg, logs.Logger)
	if err != nil {
		return nil, err
	}
	watching, unwatch := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() { watchdog(watching, server.Alive, logs.Logger) })
	defer running.Wait()
	defer unwatch()
	notify(logs.Logger, "STATUS=waiting for its cluster")
	ready := server.Ready()
	poll, waits := time.Tick(time.Second), ""
	for {
		select {
		case <-poll:
			reason := server.Waits()
			if reason != waits && reason != "" {
				notify(logs.Logger, "STATUS=waiting for its cluster: "+strings.ReplaceAll(plain.Text(reason), "\n", "; "))
			} else if reason != waits && ready == nil {
				notify(logs.Logger, "STATUS=serving")
			}
			waits = reason
		case <-ready:
			logs.Info("ready to serve client requests", "name", cfg.Name, "urls", server.ClientURLs())
			notify(logs.Logger, daemon.SdNotifyReady+"\nSTATUS=serving")
			ready, waits = nil, ""
		case <-toggles:
			logs.toggle()
		case <-hangups:
			logs.reopen()
		case <-server.Failed():
			if errors.Is(server.Err(), coordd.ErrRestart) {
				notify(logs.Logger, "STATUS=starting again with another role or address")
				ports, err := server.Ports()
				server.Stop()
				return ports, errors.Join(server.Err(), err)
			}
			if !exitsLate(server.Err()) { // systemd sends no signal to a service that says it is stopping
				notify(logs.Logger, daemon.SdNotifyStopping)
			}
			server.Stop()
			return nil, fmt.Errorf("this member failed: %w", server.Err())
		case <-ctx.Done():
			logs.Info("stopping")
			notify(logs.Logger, daemon.SdNotifyStopping+"\nSTATUS=stopping")
			server.Stop()
			return nil, nil
		}
	}
}
