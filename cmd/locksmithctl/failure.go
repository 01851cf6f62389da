package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/coordd/coordd/cmd/internal/diagnose"
	"github.com/coordd/coordd/locksmith/action"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/proto/reserved"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/human"
	"github.com/coordd/coordd/recipes/input"
)

// failure is the error of a valid command that did not succeed.
type failure struct {
	text string
	hint string // what to do about it, may be empty
	code int    // exit code, 0: exitError
}

func (f *failure) Error() string { return f.text }

// explain replaces common errors with the texts of CoreOS's locksmithctl, and adds a hint.
func (s *session) explain(doing string, err error) error {
	if _, ok := errors.AsType[*failure](err); ok || err == nil {
		return err
	}
	text, hint := err.Error(), ""
	refused, isRefused := errors.AsType[*slots.RefusedError](err)
	damaged, isDamaged := errors.AsType[*slots.DamagedError](err)
	_, isDown := errors.AsType[*diagnose.RefusedError](err)
	advised, isAdvised := errors.AsType[*action.Error](err)
	switch {
	case isAdvised && len(advised.Reasons) == 0:
		return &failure{text: "Error " + doing + ": " + text, hint: advised.Hint}
	case isAdvised: // a rule may have failed for lack of credentials
		hint = advised.Hint
	case errors.Is(err, slots.ErrFull):
		text = "semaphore is at 0"
		if len(refused.WaitsFor) > refused.Max {
			hint = fmt.Sprintf("The limit is %d, and %d machines hold a slot.", refused.Max, len(refused.WaitsFor))
		}
		if slices.ContainsFunc(refused.WaitsFor, func(o *slots.Obstacle) bool { return o.Slot == nil || o.Slot.Home != "" }) {
			hint = "Restarts, and missing or unhealthy machines, count too: " + line.Printable(refused.Why) // it may end with a command
		}
		if refused.InvolvesDefaultLock {
			hint = "A lock in group default also counts in the group of its machine: " + line.Printable(refused.Why)
		}
	case isRefused:
		text = refused.Why
		if refused.Kind == slots.RefusedOnHold {
			text, hint = line.Printable("the machine is "+refused.Why), "To end the hold, run: locksmithctl --group "+input.ShellWord(s.groupName())+" unhold HOST"
		}
		if refused.Kind == slots.RefusedPaused {
			hint = "To end the pause of a group, run: locksmithctl resume --group " + input.ShellWord(s.groupName()) + "\nTo end that of the cluster, run: locksmithctl resume --cluster"
		}
	case errors.Is(err, slots.ErrNotHeld):
		text = "holder does not exist"
	case isDamaged && damaged.ID != "":
		hint = "No machine gets a slot until this record is removed. Check the machine first, then run:\n" +
			fmt.Sprintf("  locksmithctl --group %s unlock --force --reason WHY %s", input.ShellWord(damaged.Group), input.ShellWord(damaged.ID))
	case isDamaged:
		hint = fmt.Sprintf("If no newer version wrote it, delete it and set the policy again:\n  coordctl del %s", input.ShellWord(damaged.Key))
	case errors.Is(err, fs.ErrPermission) && s.client.Credentials+s.client.SecretFile != "":
		hint = "Run this as root, or give your own --credentials."
	case storeerr.IsAccess(err):
		hint = s.adviseOnAccess(err)
		if s.neededRole() == reserved.RoleOperator { // The error names the roles for one request, which may be a mere read.
			text = storeerr.Status(err).Message()
		}
	case storeerr.Is(err, rpctypes.ErrNoSpace):
		hint = fullStoreAdvice
	case isDown:
		hint = "Start the store, or correct --endpoint."
	case errors.Is(err, context.DeadlineExceeded):
		if cause := s.missingSecret(); cause != "" {
			text, hint = cause, "To move an open cluster, "+diagnose.FirstStepOfMove+".\nUntil then, name endpoints that begin with http://, and neither a secret nor credentials."
			break
		}
		noAnswer := fmt.Sprintf("no answer from %s within %v", strings.Join(s.client.Endpoints, ", "), human.Duration(s.client.Timeout))
		text = noAnswer + ": " + err.Error()
		hint = "Check that a majority of the store's members is running, or allow more time with --timeout."
		if problems := s.endpointProblems(); problems != "" {
			text, hint = noAnswer, problems+" Check --endpoint." // the problems say more than the error
		}
	default:
		hint = diagnose.Advise(err)
	}
	if isLoginProblem(err) {
		hint = strings.TrimSpace(hint + "\n" + s.loginHint())
	}
	return &failure{text: "Error " + doing + ": " + text, hint: hint}
}

// endpointProblems says what is wrong with each endpoint, or returns "" if one of them answers.
func (s *session) endpointProblems() string {
	secure, err := s.client.TLS()
	if err != nil {
		return ""
	}
	answering, problems := diagnose.ProbeAll(context.Background(), s.client.Endpoints, secure)
	if len(answering) > 0 {
		return ""
	}
	return problems + "."
}

// loginHint says why the session has no credentials, or returns "" if it has some.
func (s *session) loginHint() string {
	c := &s.client
	if s.withheld != "" || c.Credentials != "" || c.SecretFile != "" || c.Username != "" || c.CertFile != "" {
		return s.withheld
	}
	return "If the store is protected, this machine needs credentials: " +
		"copy them to /etc/locksmith/credentials, or give --credentials."
}

// missingSecret returns "" unless the session cannot call the endpoints because they have no secret.
func (s *session) missingSecret() string {
	path := cmp.Or(s.client.SecretFile, s.client.Credentials)
	secure, err := s.client.TLS()
	if err != nil || path == "" {
		return ""
	}
	return diagnose.MissingSecret(context.Background(), s.client.Endpoints, secure, path)
}

// isLoginProblem reports whether credentials may be missing. A store that wants a certificate does not answer without one.
func isLoginProblem(err error) bool {
	return storeerr.IsAccess(err) || storeerr.KindOf(err) == storeerr.Unanswered || strings.Contains(err.Error(), "certificate")
}
