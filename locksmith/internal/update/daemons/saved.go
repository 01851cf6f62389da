package daemons

import "encoding/json"

// savedDaemon is the JSON of a [Daemon]. It spells the states as flags, which every release reads: an update can replace the agent
// between Record and Judge, with a newer one or an older one.
type savedDaemon struct {
	plainFields

	IsFlaky    bool `json:"flaky,omitempty"`
	IsBroken   bool `json:"broken,omitempty"` // also set for a Kind other than Service, so that a release without kinds leaves it alone
	HadFailed  bool `json:"had_failed,omitempty"`
	WasStopped bool `json:"was_stopped,omitempty"`
	IsNew      bool `json:"new,omitempty"`

	StartsAtBoot bool `json:"starts_at_boot,omitempty"`
	MayLeave     bool `json:"may_leave,omitempty"`

	WasJudged bool `json:"judged,omitempty"`
	IsRetried bool `json:"retried,omitempty"`
}

// plainFields is a Daemon without its methods for JSON.
type plainFields Daemon

// MarshalJSON implements [json.Marshaler].
func (d Daemon) MarshalJSON() ([]byte, error) {
	return json.Marshal(savedDaemon{
		plainFields: plainFields(d),

		IsFlaky:    d.Before == Flaky,
		IsBroken:   !d.Counts() || d.Kind != Service,
		HadFailed:  d.Before == Died,
		WasStopped: d.Before == Stopped,
		IsNew:      d.Before == New,

		StartsAtBoot: d.Boot != NotAtBoot,
		MayLeave:     d.Boot == PulledIn,

		WasJudged: d.Progress != Unjudged,
		IsRetried: d.Progress == Retried,
	})
}

// UnmarshalJSON implements [json.Unmarshaler].
func (d *Daemon) UnmarshalJSON(text []byte) error {
	var s savedDaemon
	if err := json.Unmarshal(text, &s); err != nil {
		return err
	}
	*d = Daemon(s.plainFields)

	switch {
	case s.WasStopped:
		d.Before = Stopped
	case s.IsBroken && d.Kind == Service:
		d.Before = Broken
	case s.HadFailed:
		d.Before = Died
	case s.IsFlaky:
		d.Before = Flaky
	case s.IsNew:
		d.Before = New
	}

	switch {
	case s.MayLeave:
		d.Boot = PulledIn
	case s.StartsAtBoot:
		d.Boot = Enabled
	}

	switch {
	case s.IsRetried:
		d.Progress = Retried
	case s.WasJudged:
		d.Progress = Judged
	}
	return nil
}
