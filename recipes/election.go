package recipes

import (
	"context"
	"errors"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes/fence"
	"github.com/coordd/coordd/recipes/internal/contexts"
	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/validity"
	"github.com/coordd/coordd/recipes/retry"
)

// ElectionOptions is for changing the defaults of NewElection; a zero field means its default.
type ElectionOptions struct {
	// Prefix is where the election's keys live, by default DefaultElectionPrefix; see MutexOptions.Prefix.
	Prefix string
	// Reason is shown with the candidate, at most MaxReasonBytes.
	Reason string
	// Attempt names the candidacy; see MutexOptions.Attempt.
	Attempt string
	// NoEtcdKey leaves out the leader's key below <name>/. The leader then does not exclude those of etcd's election
	// library, its election service and etcdctl elect.
	NoEtcdKey bool
	// EtcdLayout lets the candidates compete with those of etcd's election library, its election service and etcdctl
	// elect. The keys are <name>/<lease>, and the oldest key leads. The name is then a path without a prefix, and the
	// candidates of "a/b" are also candidates of "a". Leadership cannot be transferred.
	EtcdLayout bool
	// BothLayouts lets a candidate win this election and then the one in etcd's layout, so that it excludes the leaders of
	// both. Leader and Observe report the leader of either. It excludes Prefix, Attempt and EtcdLayout.
	BothLayouts bool
}

func (o *ElectionOptions) setDefaults() {
	if o.Prefix == "" && !o.EtcdLayout {
		o.Prefix = DefaultElectionPrefix
	}
}

// validate names the first field that is out of range.
func (o *ElectionOptions) validate() error {
	if o.BothLayouts && (o.Prefix != DefaultElectionPrefix || o.Attempt != "") {
		return errors.New("recipes: an election in both layouts excludes the options Prefix, Attempt and EtcdLayout")
	}
	if o.EtcdLayout && *o != (ElectionOptions{EtcdLayout: true}) {
		return errors.New("recipes: an election in etcd's layout has no prefix, no reason and no attempts")
	}
	return validateOptions(o.Prefix, o.Reason, o.Attempt)
}

// Election is for a service with one leader at a time, if [Lead] and [Leader] are not enough: it can also follow the changes of
// the leader, and hand the leadership over. Candidates lead in the order in which they entered, unless a leader transfers its
// leadership. An Election holds no state.
//
// If the user may write the keys below <name>/, a leader also has a key there, which excludes the leaders of etcd's library
// and etcdctl. Their waiting candidates come before ours, even before the successor of a transfer.
type Election struct {
	acquirable
	leaders string    // prefix of the candidates' keys; the oldest key leads
	mirror  *Election // the same name in etcd's layout, with ElectionOptions.BothLayouts

	takesLeaderKey bool // if the user may write it: see election_campaign.go
}

// NewElection returns the election with this name; nil options mean defaults. See NewMutex for names and errors.
func NewElection(s *Session, name string, o *ElectionOptions) *Election {
	options := valueOf(o)
	options.setDefaults()
	e := &Election{acquirable: acquirable{newObject(s, electionKind, options.Prefix, name, options.Reason, options.validate()), options.Attempt}}
	e.leaders = e.path + keys.HoldersDir
	e.takesLeaderKey = options.Prefix == DefaultElectionPrefix && !options.NoEtcdKey && !options.BothLayouts
	if options.EtcdLayout {
		e.path, e.leaders, e.err = keys.EtcdPath(name), keys.EtcdPath(name), options.validate()
	}
	if options.BothLayouts {
		e.mirror = NewElection(s, name, LayoutEtcd.Election())
		if errors.Is(e.err, ErrInvalidName) { // then nobody can lead in this layout
			return e.mirror
		}
	}
	return e
}

// Campaign enters the election with a value of at most MaxValueBytes and returns when elected. Each call is a separate
// candidate. It takes one commit if there is no leader and no candidate, and two otherwise; other keys below <name>/ cost
// two more. It repeats requests that fail temporarily, as Mutex.Lock does. After an error the candidacy is withdrawn, at
// once or as soon as the store answers. The error is a *LostError if the session ended or another client deleted the key.
func (e *Election) Campaign(ctx context.Context, value string) (*Leadership, error) {
	if err := e.checkCandidate(value); err != nil {
		return nil, err
	}
	switch {
	case e.inEtcdLayout():
		return e.campaignInEtcdLayout(ctx, keys.NewAttempt(), value, prefixQueue(e.path))
	case e.mirror != nil:
		return e.campaignInBothLayouts(ctx, value)
	}
	return e.campaignInOwnLayout(ctx, value, mayWait)
}

// checkCandidate returns the error of an invalid name, option or value.
func (e *Election) checkCandidate(value string) error {
	return errors.Join(e.err, checkValue(e.session, value))
}

// RunForever campaigns, calls lead when elected, resigns after lead has returned, and campaigns again. The context of
// lead ends with ctx and with the leadership, and carries the token, which fencehttp and fencegrpc send. RunForever
// returns an error of lead, unless the leadership was lost, or the reason why the session or ctx ended. While the store
// is full, it waits for space. It resigns as [Mutex.Do] releases.
func (e *Election) RunForever(ctx context.Context, value string, lead func(context.Context, *Leadership) error) error {
	for candidacy := *e; ; candidacy.attempt = "" { // only the first candidacy has the given attempt
		l, err := candidacy.Campaign(ctx, value)
		switch {
		case err == nil:
			if err := l.run(ctx, lead); err != nil {
				return err
			}
		case errors.Is(err, ErrKeyDeleted) && e.session.Valid() == nil && ctx.Err() == nil:
			continue
		case coordv1.LacksSpace(err):
			if !retry.Sleep(ctx, restartDelay) {
				return err
			}
		default:
			return err
		}
	}
}

// run calls lead and then resigns. If l was lost, it ignores lead's error, because lead had to stop.
func (l *Leadership) run(ctx context.Context, lead func(context.Context, *Leadership) error) error {
	leading, stop := contexts.Merge(ctx, l.Context())
	defer stop()
	err := lead(fence.NewContext(validity.NewContext(leading, l), l.Token()), l)
	lost, unconfirmed := l.hold.finish(ctx)
	l.header.Store(l.entry.lastHeader.Load())
	switch {
	case lost != nil, errors.Is(unconfirmed, ErrSessionExpired) && err == nil:
		return l.entry.session.Valid()
	case err != nil:
		return err
	}
	return unconfirmed
}

// Resume is for coordd's own programs. It returns the leadership with this key and create revision, which another process
// has won with the session's lease.
// It does not ask the store: Verify does. A resumed leadership has no Token, and its context does not end when
// the key is deleted.
func (e *Election) Resume(key string, revision int64) *Leadership {
	c := e.newEntry(key, "")
	c.revision = revision
	hold := &Hold{ownership: ownership{entry: c}, remove: c.remove}
	if e.takesLeaderKey { // it may have one, unless the user may not write it
		c.mirror, c.outlivesMirror = keys.Leader(e.path, c.attempt()), true
		hold.remove = c.removeAndThenMirror
	}
	return newLeadership(hold, nil)
}
