// Package checks runs the health checks of this machine once. Package health decides what repeated results mean.
//
// A check looks at the boot, the system, the Kubernetes node, a unit, a URL, a port or a program. A failure is an outage if it shows
// that a service is down, and not that the check itself may be broken.
package checks

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"syscall"

	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/fetch"
	"github.com/coordd/coordd/locksmith/internal/host/boot"
	"github.com/coordd/coordd/locksmith/internal/host/command"
	"github.com/coordd/coordd/locksmith/internal/host/kubernetes"
	"github.com/coordd/coordd/locksmith/internal/host/statedir"
	"github.com/coordd/coordd/locksmith/internal/pipeline/handover"
	"github.com/coordd/coordd/locksmith/internal/pipeline/health"
	"github.com/coordd/coordd/locksmith/internal/systemd"
	"github.com/coordd/coordd/locksmith/line"
)

const (
	checksAtOnce = 8
	maxBody      = 1 << 20 // bytes of a document that is searched
	maxQuoted    = 5       // failures that a message names
)

// Checker runs the checks that the settings turn on. That changes nothing, so several goroutines may do it.
type Checker struct {
	Settings *config.Config
	StateDir statedir.Dir
	// Candidates tell which units are meant not to run here.
	Candidates handover.Candidates
}

// Health runs all checks once. The error lists on one line what has not passed. instances changes
// when one of the checked units is started again.
//
// The error has a [health.Verdict]. The checks of the boot and of the system look at no service: a machine serves although
// logrotate has failed.
func (k Checker) Health(ctx context.Context) (instances string, err error) {
	var failed []string
	outages := 0
	for _, p := range k.check(ctx) {
		instances += strings.Join(p.Found, "") + ","
		if p.Err != nil {
			failed = append(failed, p.Name+": "+p.Err.Error())
		}
		if health.VerdictOf(p.Err) == health.Down {
			outages++
		}
	}
	if len(failed) == 0 {
		return instances, nil
	}
	c := &k.Settings.Health
	verdict := health.Suspect + health.Verdict(outages)
	if outages > 0 && outages >= len(c.Units)+len(c.HTTP)+len(c.TCP)+len(c.Exec) {
		verdict = health.Down
	}
	return instances, health.WithVerdict(errors.New(line.Few(failed, "; ", maxQuoted)), verdict)
}

// HealthAfterRestart is Health without the check that waits for the end of the boot: the restart may be a part of it.
func (k Checker) HealthAfterRestart(ctx context.Context) (instances string, err error) {
	settings := *k.Settings
	settings.Health.BootComplete = false
	return Checker{Settings: &settings, StateDir: k.StateDir, Candidates: k.Candidates}.Health(ctx)
}

func (k Checker) check(ctx context.Context) (all Probes) {
	c := &k.Settings.Health
	add := func(name string, check func(context.Context) error) {
		all.Add(name, func(ctx context.Context) ([]string, error) { return nil, check(ctx) })
	}
	if c.BootComplete {
		add("boot", checkBootComplete)
	}
	if c.SystemRunning {
		add("system", k.checkSystem)
	}
	if k.Settings.Kubernetes.Drain {
		add("kubernetes", kubernetes.Local(k.Settings, k.StateDir).CheckReady)
	}
	for _, name := range c.Units {
		all.Add("unit "+name, func(ctx context.Context) ([]string, error) {
			invocation, err := k.checkUnit(ctx, name)
			return []string{invocation}, err
		})
	}
	for _, page := range c.HTTP {
		u, _ := url.Parse(page.URL) // Validate has parsed it
		add("http "+u.Redacted(), func(ctx context.Context) error { return checkHTTP(ctx, page) })
	}
	for _, address := range c.TCP {
		add("tcp "+address, func(ctx context.Context) error { return checkTCP(ctx, address) })
	}
	for _, argv := range c.Exec {
		add("exec "+argv[0], func(ctx context.Context) error {
			return checkProgram(ctx, argv)
		})
	}
	all.Run(ctx, checksAtOnce, c.Timeout)
	return all
}

func (k Checker) checkUnit(ctx context.Context, name string) (invocation string, err error) {
	u, err := systemd.Manager{}.Unit(ctx, name)
	switch {
	case err != nil:
		return "", err
	case inactive(&u) == nil, k.Candidates.IsStandby(ctx, name):
		return u.Invocation, nil
	case u.Load.IsNotFound(): // the name may be wrong
		return u.Invocation, inactive(&u)
	}
	return u.Invocation, health.AsOutage(inactive(&u))
}

// Exit codes with which a shell says that it could not run a command.
const (
	exitNotExecutable = 126
	exitNotFound      = 127
)

func checkProgram(ctx context.Context, argv []string) error {
	result, err := command.Run(ctx, argv, command.Options{})
	switch {
	case errors.Is(err, context.DeadlineExceeded): // it waits for a service that hangs
		return health.AsOutage(err)
	case err != nil:
		return err
	case result.ExitCode == exitNotExecutable, result.ExitCode == exitNotFound:
		return result.ExitError()
	}
	return health.AsOutage(result.ExitError())
}

// requestError marks the error of a request as an outage if the service refuses it, drops it or hangs. Other errors, such as those
// of a name or a certificate, may be the check's own.
func requestError(err error) error {
	if errors.As(err, new(*net.DNSError)) {
		return err
	}
	for _, sign := range []error{syscall.ECONNREFUSED, syscall.ECONNRESET, io.EOF, context.DeadlineExceeded, os.ErrDeadlineExceeded} {
		if errors.Is(err, sign) {
			return health.AsOutage(err)
		}
	}
	return err
}

func checkHTTP(ctx context.Context, h config.HTTPCheck) error {
	request := fetch.Request{URL: h.URL, CAFile: h.CAFile}
	if h.Contains != "" {
		request.MaxBody = maxBody
	}
	status, body, err := fetch.Get(ctx, request)
	if err != nil {
		return requestError(err)
	}
	return health.AsOutage(checkAnswer(h, status, body))
}

func checkAnswer(h config.HTTPCheck, status int, body []byte) error {
	switch {
	case h.Status != 0 && status != h.Status:
		return fmt.Errorf("status %d instead of %d", status, h.Status)
	case h.Status == 0 && (status < http.StatusOK || status >= http.StatusMultipleChoices):
		return fmt.Errorf("status %d", status)
	case !bytes.Contains(body, []byte(h.Contains)):
		return fmt.Errorf("the answer does not contain %q", h.Contains)
	}
	return nil
}

func checkTCP(ctx context.Context, address string) error {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if err == nil {
		conn.Close() // an accepted connection is enough
	}
	return requestError(err)
}

func inactive(u *systemd.Unit) error {
	switch {
	case u.IsActive():
		return nil
	case !u.Load.IsLoaded():
		return fmt.Errorf("is %s", u.Load)
	}
	return fmt.Errorf("is %s", u.Activity)
}

// checkBootComplete checks boot-complete.target. Many distributions have no unit that starts
// this target. There the default target counts instead.
func checkBootComplete(ctx context.Context) error {
	name := "boot-complete.target"
	u, err := systemd.Manager{}.Unit(ctx, name)
	if err == nil && !u.IsActive() && !u.IsWanted() {
		name = "default.target"
		u, err = systemd.Manager{}.Unit(ctx, name)
	}
	if err != nil {
		return err
	}
	if err := inactive(&u); err != nil {
		return fmt.Errorf("%s %w%s", name, err, boot.AwaitedJobs(ctx))
	}
	return nil
}

// checkSystem passes the failed unit of a standby: the loss of a leadership kills the service. It also passes a patch
// night that was refused, or the machine would keep the group from the update that ends the refusal.
func (k Checker) checkSystem(ctx context.Context) error {
	state, err := systemd.Manager{}.SystemState(ctx)
	if err != nil || state.IsRunning() {
		return err
	}
	failed, err := systemd.Manager{}.FailedUnits(ctx)
	if err != nil {
		return fmt.Errorf("is %s; list the failed units: %w", state, err)
	}
	hasFailed := len(failed) > 0
	failed = slices.DeleteFunc(failed, func(unit string) bool {
		return strings.HasPrefix(unit, "locksmith-night@") || k.Candidates.IsStandby(ctx, unit)
	})
	switch {
	case len(failed) == 0 && hasFailed && state.IsDegraded():
		return nil
	case len(failed) == 0:
		return fmt.Errorf("is %s%s", state, boot.AwaitedJobs(ctx))
	}
	return fmt.Errorf("is %s; failed units: %s", state, line.Few(failed, ", ", maxQuoted))
}
