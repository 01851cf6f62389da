package kv

import (
	"errors"
	"fmt"

	"github.com/spf13/pflag"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/cmd/coordctl/internal/output"
	"github.com/coordd/coordd/coordd/datatool"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/proto/storeerr"
)

// undo is one run of the command. The server decides what is written: see coordv1.HistoryClient.Restore.
type undo struct {
	to, backup     string
	prefix, dryRun bool
	target         datatool.PointInTime
	key, end       []byte // as in a range request

	from                           int64 // the revision whose state is wanted
	written, skipped, failed, same int64 // numbers of keys; the failed ones are among the skipped
}

func undoCommand(f *pflag.FlagSet) cli.Command {
	u := new(undo)
	f.StringVar(&u.to, "to", "", "the time whose value to restore: 10m, '10 minutes ago' or 2026-12-22T10:00")
	f.Int64Var(&u.target.Revision, "rev", 0, "the revision whose value to restore")
	f.BoolVar(&u.prefix, "prefix", false, "restore all keys that begin with the argument")
	f.BoolVar(&u.dryRun, "dry-run", false, "print what would change, and write nothing")
	f.StringVar(&u.backup, "from", "", "read the old state from this backup, a file or a directory; without --to and --rev, its newest state")
	return cli.Command{
		Use:   "undo <key> --to TIME",
		Short: "Give keys the values that they had at a time",
		Long: `Give a key the value that it had at a time or revision, or delete it if it did not exist then.

Undo skips keys with a lease, now or then, the keys of locks and reboots (/coordd/, locksmith/ and locksmith-rollouts/,
also in namespaces), the last runs of jobs, and keys that somebody changes meanwhile. For a single key, that is an error.

With --prefix, it prints a line for each key that differs, with -w json an object. It writes up to 128 keys in a transaction
(--max-txn-ops of the server), so programs may see the states in between. It fails at the end if a key was changed meanwhile
or is too large. After a failure, run it again with the same date or revision. --command-timeout applies to each transaction.

--from copies the backup to the directory for temporary files ($TMPDIR), and needs about as much memory as a member.
The backup may be that of any cluster, and keys that it lacks are deleted: try --dry-run first.`,
		Example: `  coordctl undo /config/limit --to '10 minutes ago'
  coordctl undo /config/ --prefix --to 2026-12-22T10:00 --dry-run
  coordctl undo /config/ --prefix --rev 1200 --from /var/lib/coordd-backup`,
		Formats: output.PlainFormats,
		Needs:   cli.NeedsRange(cli.Write),
		Args:    cli.Exactly(1, "a key"),
		Check:   u.check,
		Run:     u.run,
	}
}

func (u *undo) check(r cli.Request) (err error) {
	switch byRevision := r.Changed("rev"); {
	case r.Args[0] == "" && !u.prefix:
		return exit.BadArguments("undo needs a key, but its argument is empty")
	case u.to == "" && r.Changed("to"), u.backup == "" && r.Changed("from"):
		return exit.BadArguments("undo: --to and --from must not be empty")
	case u.to == "" && !byRevision && u.backup == "":
		return exit.BadArguments("undo needs one key, and --to, --rev or --from")
	case u.to != "" && byRevision:
		return exit.BadArguments("give --to or --rev, not both")
	case byRevision && u.target.Revision < 1:
		return exit.BadArguments("undo: --rev must be at least 1")
	}
	keys := clientv3.OpGet(r.Args[0], cli.OptionIf(u.prefix, clientv3.WithPrefix()))
	u.key, u.end = keys.KeyBytes(), keys.RangeBytes()
	if u.to != "" {
		u.target.Time, err = r.PastTime("to", u.to)
	}
	return err
}

func (u *undo) run(r cli.Request) error {
	defer r.UntilInterrupted()() // to say what was written, and to delete the copy of a backup
	if u.backup != "" {
		return u.fromBackup(r)
	}
	err := r.Connect(u.fromHistory)
	if storeerr.KindOf(err) == storeerr.OutOfRange {
		return exit.WithAdvice(errors.New(status.Convert(err).Message()), "choose a later moment, or read this one from a backup with --from")
	}
	return err
}

func (u *undo) fromHistory(r cli.Request) error {
	u.from = u.target.Revision
	if u.from == 0 {
		err := r.Timed(func(r cli.Request) (err error) {
			u.from, err = revisionAt(r, u.target.Time)
			return err
		})
		if err != nil {
			return err
		}
		if u.from == 1 && len(u.end) > 0 { // the cluster may have come back empty since
			return exit.WithAdvice(
				errors.New("that time is before the first write of this cluster, so all these keys would be deleted"),
				"read an earlier cluster's keys with --from, or give --rev 1 to delete them",
			)
		}
	}
	return u.restore(r, func(key []byte) (*coordv1.RestoreRequest, []byte, error) {
		return &coordv1.RestoreRequest{Key: key, RangeEnd: u.end, Revision: u.from}, nil, nil
	})
}

// restoreSource returns the request for the keys from key on. after is where they continue, if it does not cover all.
type restoreSource func(key []byte) (_ *coordv1.RestoreRequest, after []byte, err error)

var errNoRestore = errors.New("this server cannot undo safely: it is etcd, or has --namespace")

// restore calls the server until all keys are done, and prints the outcomes.
func (u *undo) restore(r cli.Request, source restoreSource) error {
	var base int64
	for key := u.key; len(key) > 0; {
		ask, after, err := source(key)
		if err != nil {
			return u.stopped(r, err)
		}
		ask.BaseRevision, ask.DryRun = base, u.dryRun
		answer, err := callRestore(r, ask)
		if err != nil {
			return u.stopped(r, err)
		}
		if !u.prefix {
			return u.printOne(r, answer)
		}
		if err := u.printBatch(r, answer); err != nil {
			return err
		}
		base, key = answer.GetBaseRevision(), answer.GetNextKey()
		if len(key) == 0 {
			key = after
		}
	}
	r.Notef("%s", u.summary())
	if u.backup != "" && u.written > 0 && !u.dryRun { // it may have been the backup of another cluster
		r.Notef("To take this back, run undo with --rev %d and without --from", base)
	}
	if u.failed > 0 {
		return fmt.Errorf("keys that were changed meanwhile or are too large are not restored: %d", u.failed)
	}
	return nil
}

func callRestore(r cli.Request, ask *coordv1.RestoreRequest) (*coordv1.RestoreResponse, error) {
	defer r.Within(r.CommandTimeout)()
	answer, err := coordv1.NewRecoveryClient(r.ActiveConnection()).Restore(r.Ctx, ask)
	if status.Code(err) == codes.Unimplemented {
		return nil, exit.WithAdvice(errNoRestore, "read the old value with `coordctl get --rev` and put it")
	}
	return answer, clientv3.ContextError(r.Ctx, err)
}

// stopped says how far the command has come before an error.
func (u *undo) stopped(r cli.Request, err error) error {
	if u.written > 0 && !u.dryRun {
		r.Notef("Stopped: %d written, and perhaps one more transaction. To continue, run the command again with --rev %d", u.written, u.from)
	}
	if errors.Is(rpctypes.Error(err), rpctypes.ErrNoSpace) && u.backup == "" {
		return exit.WithAdvice(err, fmt.Sprintf("do not compact past revision %d, which this undo needs. With the default retention, the leader "+
			"frees older history within a minute, so try again. If the store stays full, raise --quota-backend-bytes", u.from))
	}
	return err
}

func (u *undo) summary() string {
	counts := fmt.Sprintf("%d skipped, %d the same", u.skipped, u.same)
	switch {
	case u.written+u.skipped+u.same == 0:
		return fmt.Sprintf("Nothing to undo: no key has this prefix, now or at revision %d", u.from)
	case u.written == 0:
		return fmt.Sprintf("Nothing restored from revision %d: %s", u.from, counts)
	case u.dryRun:
		return fmt.Sprintf("Would restore from revision %d: %d to write, %s", u.from, u.written, counts)
	}
	return fmt.Sprintf("Restored from revision %d: %d written, %s", u.from, u.written, counts)
}

// outcomeText describes an outcome of a restore.
type outcomeText struct {
	name    string // for programs
	verb    string // of a write
	why     string // of a skipped key
	failure bool   // the key should have been written
}

func describeOutcome(o coordv1.RestoreOutcome) outcomeText {
	switch o {
	case coordv1.RestoreOutcome_RESTORE_OUTCOME_CREATED:
		return outcomeText{name: "created", verb: "create"}
	case coordv1.RestoreOutcome_RESTORE_OUTCOME_OVERWRITTEN:
		return outcomeText{name: "overwritten", verb: "overwrite"}
	case coordv1.RestoreOutcome_RESTORE_OUTCOME_DELETED:
		return outcomeText{name: "deleted", verb: "delete"}
	case coordv1.RestoreOutcome_RESTORE_OUTCOME_LEASED:
		return outcomeText{name: "leased", why: "it has or had a lease"}
	case coordv1.RestoreOutcome_RESTORE_OUTCOME_COORDINATION:
		return outcomeText{name: "coordination", why: "it belongs to locks or reboots"}
	case coordv1.RestoreOutcome_RESTORE_OUTCOME_CONFLICT:
		return outcomeText{name: "conflict", why: "somebody has changed it meanwhile", failure: true}
	case coordv1.RestoreOutcome_RESTORE_OUTCOME_TOO_LARGE:
		return outcomeText{name: "too_large", why: "it is too large for --max-request-bytes of the server", failure: true}
	}
	return outcomeText{name: "unknown", why: "a newer coordctl can say why", failure: true}
}

// printBatch prints and counts the keys of one response.
func (u *undo) printBatch(r cli.Request, answer *coordv1.RestoreResponse) error {
	u.same += answer.GetSame()
	for _, k := range answer.GetKeys() {
		outcome := describeOutcome(k.GetOutcome())
		if outcome.verb != "" {
			u.written++
		} else {
			u.skipped++
		}
		if outcome.failure {
			u.failed++
		}
		if err := r.Print(u.keyResult(k.GetKey(), outcome)); err != nil {
			return err
		}
	}
	return nil
}

func (u *undo) keyResult(key []byte, outcome outcomeText) output.Result {
	shown := struct {
		Key     []byte `json:"key"`
		Outcome string `json:"outcome"`
		Written bool   `json:"written"`
	}{key, outcome.name, outcome.verb != "" && !u.dryRun}
	return output.Result{JSON: shown, Text: func(t *output.Text) {
		switch {
		case outcome.verb == "":
			t.Linef("skipped %s: %s", t.Cell(key), outcome.why)
		case u.dryRun:
			t.Linef("would %s %s", outcome.verb, t.Cell(key))
		default:
			t.Linef("%s %s", outcome.name, t.Cell(key))
		}
		t.Quoted("Key", t.BytesOf(key))
		t.Quoted("Outcome", shown.Outcome)
		t.Field("Written", shown.Written)
		t.Gap()
	}}
}

// printOne prints the response for a single key. It fails if the key was skipped.
func (u *undo) printOne(r cli.Request, answer *coordv1.RestoreResponse) error {
	shown := struct {
		Revision int64 `json:"revision"`
		From     int64 `json:"from"`
		Deleted  bool  `json:"deleted"`
		Written  bool  `json:"written"`
	}{Revision: answer.GetRevision(), From: u.from}
	line := fmt.Sprintf("Nothing to undo: the key is as at revision %d", u.from)
	if answer.GetSame() == 0 {
		line = fmt.Sprintf("Nothing to undo: there is no such key, now or at revision %d; for all keys that begin with it, add --prefix", u.from)
	}
	for _, k := range answer.GetKeys() {
		switch outcome := describeOutcome(k.GetOutcome()); {
		case outcome.verb == "":
			return fmt.Errorf("skipped %q: %s; nothing was written", u.key, outcome.why)
		case u.dryRun:
			line = fmt.Sprintf("Would %s the key, as at revision %d", outcome.verb, u.from)
		case k.GetOutcome() == coordv1.RestoreOutcome_RESTORE_OUTCOME_DELETED:
			line, shown.Written, shown.Deleted = fmt.Sprintf("Deleted, as at revision %d", u.from), true, true
		default:
			line, shown.Written = fmt.Sprintf("Restored from revision %d", u.from), true
		}
	}
	return r.Print(output.Result{JSON: shown, Text: func(t *output.Text) {
		t.Line(line)
		t.Field("Revision", shown.Revision)
		t.Field("From", shown.From)
		t.Field("Deleted", shown.Deleted)
		t.Field("Written", shown.Written)
	}})
}
