package admission

import (
	"slices"

	"github.com/coordd/coordd/locksmith/internal/pipeline/rules"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/slots"
)

// SlotRequest is the part of a request that the store gets.
type SlotRequest = slots.Request

// Request asks that a machine or one of its units may go down.
type Request struct {
	SlotRequest // the machine, what it goes down for, and since when it asks

	Way      rules.Way
	Obey     []rules.Rule // rules to enforce, where the default is a warning
	IsForced bool         // by --force
	IsRepair bool         // it is a restart or another update on a machine that is known to be out of service

	IsDrained  bool // hooks have taken the machine out of service for this request
	WasDrained bool // they have for this or an earlier one; a boot or a person may have ended that
}

// Treats returns what the request does about a rule.
func (r *Request) Treats(rule rules.Rule) rules.Treatment {
	usual := r.Way.Treats(rule)
	if r.IsForced && r.Way.CanForce(rule) {
		usual = rules.Warns
	}

	switch {
	case r.IsRepair && rules.RepairIgnores(rule):
		return rules.Ignores
	case usual == rules.Warns && slices.Contains(r.Obey, rule):
		return rules.Obeys
	}
	return usual
}

// boundBy returns those bindings of rollouts that hold for the request. A scheduled rollout delays no other rollout.
func (r *Request) boundBy(bindings reason.List) reason.List {
	return slices.DeleteFunc(slices.Clone(bindings), func(why reason.Reason) bool {
		return r.ForRollout && why.Code == reason.RolloutScheduled
	})
}

// ruleSet has some rules.
type ruleSet []rules.Rule

// rulesWith returns the rules that the request treats in one way.
func (r *Request) rulesWith(t rules.Treatment) ruleSet {
	return slices.DeleteFunc(rules.All(), func(rule rules.Rule) bool { return r.Treats(rule) != t })
}

func (s ruleSet) has(rule rules.Rule) bool { return slices.Contains(s, rule) }

// filter returns the reasons that these rules give, and those of no rule.
func (s ruleSet) filter(all reason.List) reason.List {
	return slices.DeleteFunc(slices.Clone(all), func(r reason.Reason) bool {
		rule := rules.Of(r.Code)
		return rule != "" && !s.has(rule)
	})
}
