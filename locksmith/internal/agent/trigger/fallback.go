package trigger

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/coordd/coordd/locksmith/internal/agent/journal"
	"github.com/coordd/coordd/locksmith/internal/agent/setup"
	"github.com/coordd/coordd/locksmith/internal/host/triggers"
)

// On a system that updates by images, the sentinel command says whether a new image waits to be booted. If it gives the same answer
// after the reboot, the boot loader has fallen back to the old image. The machine is healthy then, but the next one must not follow.
// So this file remembers the answer in the journal, and has a health check that compares it.

// noteAnswer remembers the answer of the sentinel command, and the boot in which it was first given. failed is the error of the triggers
// that did not answer. If the command is one of them, noteAnswer returns its error, and changes nothing.
func (q *Requests) noteAnswer(requests []triggers.Request, failed error) error {
	if err, ok := errors.AsType[triggers.CommandError](failed); ok {
		return err
	}

	i := slices.IndexFunc(requests, func(r triggers.Request) bool { return r.EndsWithReboot })
	switch {
	case i < 0: // the command asks for no reboot
		q.Journal.SetAnswer(journal.Answer{})
	case requests[i].Why != q.Journal.Answer.Why:
		// The answer is new to the journal, but an agent that did not record answers may have rebooted for it.
		isSpent := q.handled.names(requests[i])
		q.Journal.SetAnswer(journal.Answer{Why: requests[i].Why, BootID: q.BootID, IsSpent: isSpent})
	}
	return nil
}

// hasOutlastedBoot reports whether the last answer of the command is from an earlier boot, and nobody has accepted that.
func (q *Requests) hasOutlastedBoot() bool {
	answer := q.Journal.Answer
	return answer.Why != "" && answer.BootID != q.BootID && !answer.IsSpent
}

// CheckFallback is a health check. It fails while the sentinel command still gives the answer for which the machine has rebooted.
func (q *Requests) CheckFallback(ctx context.Context) error {
	if !q.hasOutlastedBoot() {
		return nil
	}

	// The journal may only be out of date, so ask the command again.
	ctx, cancel := context.WithTimeout(ctx, setup.CheckTimeout)
	defer cancel()
	if err := q.noteAnswer(q.Machine.Wanted(ctx)); err != nil {
		return fmt.Errorf("the sentinel command does not say whether the reboot has ended its request: %w", err)
	}
	if q.hasOutlastedBoot() {
		return fmt.Errorf("it may run its old image, because the reboot has not ended the request; unlock accepts that: %s", q.Journal.Answer.Why)
	}
	return nil
}

// AcceptFallback ends a failure of CheckFallback. The check does not fail for the same answer again before the next update.
func (q *Requests) AcceptFallback() {
	if q.hasOutlastedBoot() {
		answer := q.Journal.Answer
		answer.IsSpent = true
		q.Journal.SetAnswer(answer)
	}
}

// RenewAnswer is called when an update has begun. The update may stage another image for which the command gives the same answer, so
// an answer that has had its reboot becomes a new request. Otherwise a canary would pass an image that it has never booted.
func (q *Requests) RenewAnswer() {
	if answer := q.Journal.Answer; answer.IsSpent || q.hasOutlastedBoot() {
		q.handled = handledRequests{}
		q.Journal.RemoveLastReboot()
		q.Journal.SetAnswer(journal.Answer{Why: answer.Why, BootID: q.BootID})
	}
}
