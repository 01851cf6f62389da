package systemd

import (
	"testing"

	"github.com/godbus/dbus/v5"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/internal/host/bus"
)

func TestOnlyANegatedConditionTurnsAUnitOff(t *testing.T) {
	const failed, unknown, met = -1, 0, 1
	plain := func(state int32) condition { return condition{State: state} }
	negated := func(state int32) condition { return condition{Negates: true, State: state} }
	either := func(c condition) condition { c.Triggers = true; return c }
	marker := func(path string) condition { return condition{Type: "ConditionPathExists", Negates: true, Value: path} }
	dir := t.TempDir()

	for name, c := range map[string]struct {
		conditions   []condition
		areMet, want bool
	}{
		"negated":                         {conditions: []condition{plain(met), negated(failed), plain(unknown)}, want: true},
		"plain":                           {conditions: []condition{negated(met), plain(failed), negated(unknown)}},
		"negated, after alternatives":     {conditions: []condition{either(plain(failed)), either(plain(met)), negated(failed)}, want: true},
		"negated alternatives":            {conditions: []condition{plain(met), either(negated(failed)), either(negated(failed))}, want: true},
		"mixed alternatives":              {conditions: []condition{either(negated(failed)), either(plain(failed))}},
		"all negated, after a reload":     {conditions: []condition{negated(unknown), negated(unknown)}, want: true},
		"mixed, after a reload":           {conditions: []condition{negated(unknown), plain(unknown)}},
		"a marker, after a reload":        {conditions: []condition{marker(dir), plain(unknown)}, want: true},
		"no marker, after a reload":       {conditions: []condition{marker(dir + "/missing"), plain(unknown)}},
		"removed, after a reload":         {conditions: []condition{}},
		"negated and met, after a reload": {conditions: []condition{negated(unknown)}, areMet: true},
	} {
		t.Run(name, func(t *testing.T) {
			all := bus.Properties{}
			for property, value := range map[string]any{
				"LoadState": "loaded", "ActiveState": "inactive", "SubState": "dead",
				"Conditions": c.conditions, "ConditionResult": c.areMet, "ConditionTimestampMonotonic": uint64(1),
			} {
				all[property] = dbus.MakeVariant(value)
			}

			u, err := decodeUnit("app.socket", all)
			testenv.Must(t, err)
			if u.IsTurnedOff != c.want {
				t.Errorf("the unit is turned off: %t, want %t", u.IsTurnedOff, c.want)
			}
		})
	}
}
