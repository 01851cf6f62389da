package control

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/host/blockers"
	"github.com/coordd/coordd/locksmith/internal/host/checks"
	"github.com/coordd/coordd/locksmith/internal/host/statedir"
	"github.com/coordd/coordd/locksmith/internal/pipeline/health"
	"github.com/coordd/coordd/locksmith/internal/pipeline/rules"
	"github.com/coordd/coordd/locksmith/internal/reason"
)

// checksTimeout limits the wait for an agent that is frozen. It is above the limits of the checks themselves.
const checksTimeout = 5 * time.Minute

// Checks runs the blockers and the health checks of the machine for a command. The running agent does that, because they
// are written for its sandbox and its user. Without an agent, they run in this process, as the files say.
type Checks struct{ Input config.Input }

// Health is the answer to POST /health.
type Health struct {
	Instances string         `json:"instances"`
	Failed    string         `json:"failed,omitempty"`
	Verdict   health.Verdict `json:"verdict,omitempty"`
}

// Blocks is [blockers.Blockers.Blocks].
func (c Checks) Blocks(ctx context.Context, asked []rules.Rule) (why reason.List) {
	query := url.Values{}
	for _, rule := range asked {
		query.Add("rule", string(rule))
	}
	settings, err := c.ask(ctx, "/blockers?"+query.Encode(), &why)
	switch {
	case err != nil:
		return reason.List{reason.New(reason.Other, "the blockers give no answer: "+err.Error())}
	case settings != nil:
		return blockers.Blockers{Settings: settings, StateDir: statedir.Default}.Blocks(ctx, asked)
	}
	return why
}

// Health is [checks.Checker.HealthAfterRestart].
func (c Checks) Health(ctx context.Context) (instances string, failed error) {
	var answer Health
	settings, err := c.ask(ctx, "/health", &answer)
	switch {
	case err != nil:
		return "", err
	case settings != nil:
		here := checks.Checker{Settings: settings, StateDir: statedir.Default, Candidates: Candidates(c.Input.Environ)}
		return here.HealthAfterRestart(ctx)
	case answer.Failed != "":
		return answer.Instances, health.WithVerdict(errors.New(answer.Failed), answer.Verdict)
	}
	return answer.Instances, nil
}

// ask gets the answer of the agent or, if no agent can give one, returns the settings in the files, with which the caller asks itself.
func (c Checks) ask(ctx context.Context, path string, answer any) (settings *config.Config, err error) {
	ctx, cancel := context.WithTimeout(ctx, checksTimeout)
	defer cancel()
	err = call(ctx, c.Input.Environ, PrivateSocket, http.MethodPost, path, answer)
	if ctx.Err() != nil || !errors.Is(err, ErrNoAgent) {
		return nil, err
	}
	loaded, err := config.Load(c.Input)
	if err != nil {
		return nil, fmt.Errorf("read the settings of locksmithd: %w", err)
	}
	return &loaded.Config, nil
}
