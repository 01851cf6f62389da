package triggers

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/internal/machine"
	"github.com/coordd/coordd/locksmith/line"
)

// needrestart asks needrestart(1) only about the kernel: restarts of services fix
// everything else that it reports.
type needrestart struct {
	log   *slog.Logger
	last  kernel    // the last answer; empty at first
	since time.Time // when that answer was requested
}

// cacheTTL is how long an answer is reused. A run reads every kernel image of the
// machine, and the agent checks every few seconds.
const cacheTTL = time.Minute

// Wanted returns what needrestart reported, at most a minute ago. If needrestart does not
// know the expected kernel, there is neither a request nor an error. In a container, where
// it reports nothing about the kernel, there is an error.
func (n *needrestart) Wanted(ctx context.Context) (Request, error) {
	if time.Since(n.since) < cacheTTL {
		return n.last.request(), nil
	}
	asked := time.Now()
	r, err := run(ctx, []string{"needrestart", "-b", "-k"}) // batch mode, which restarts nothing; only the kernel
	if err != nil {
		return Request{}, err
	}
	if err := r.ExitError(); err != nil {
		return Request{}, err
	}
	k, err := parseKernel(r.Stdout)
	if err != nil {
		return Request{}, err
	}
	if k.status == kernelUnknown && n.last.status != kernelUnknown { // log it once
		n.log.Warn("needrestart does not know the expected kernel", "running", k.running)
	}
	n.last, n.since = k, asked
	return k.request(), nil
}

// The values of NEEDRESTART-KSTA.
const (
	kernelUnknown  = "0"
	kernelCurrent  = "1" // it is the expected kernel
	kernelRebuilt  = "2" // another build of the same version is installed
	kernelUpgraded = "3"
)

// kernel is an answer of needrestart.
type kernel struct {
	status  string // NEEDRESTART-KSTA, as in needrestart's README.batch.md
	running string
	other   string // the kernel that is installed instead; "": none
	why     string // it needs a reboot; "": it does not
}

func (k kernel) request() Request { return Request{Why: k.why, For: machine.Release{Kernel: k.other}} }

func parseKernel(out string) (kernel, error) {
	values := map[string]string{}
	for line := range strings.Lines(out) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), ":")
		value = strings.TrimSpace(value)
		if before := values[key]; key == "NEEDRESTART-KSTA" && before != "" && before != value {
			return kernel{}, errors.New("NEEDRESTART-KSTA has two values")
		}
		values[key] = value
	}
	k := kernel{status: values["NEEDRESTART-KSTA"], running: values["NEEDRESTART-KCUR"]}
	switch k.status {
	case kernelUnknown, kernelCurrent:
	case kernelRebuilt:
		k.why = line.Of("kernel "+k.running+" is running, a newer build is installed", maxWhy)
	case kernelUpgraded:
		k.other = line.Of(values["NEEDRESTART-KEXP"], maxRelease)
		k.why = line.Of("kernel "+k.running+" is running, "+values["NEEDRESTART-KEXP"]+" is installed", maxWhy)
	case "":
		return kernel{}, errors.New("its output has no NEEDRESTART-KSTA")
	default:
		return kernel{}, fmt.Errorf("NEEDRESTART-KSTA is %s", line.Of(strconv.Quote(k.status), maxWhy))
	}
	return k, nil
}
