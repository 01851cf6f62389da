package agent

import (
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/slots"
)

// hasUpdates checks what the machine's entry in the list says about its updates.
func (w *world) hasUpdates(want slots.Updates) {
	w.Helper()
	w.settle()
	if got := w.entry().Updates; got != want {
		w.Errorf("the entry has the updates %+v, want %+v", got, want)
	}
}

func TestEntrySaysHowFarBehindTheMachineIs(t *testing.T) {
	withRepository(t, func(w *world, repo *repository) {
		never := slots.Occurrence{Known: slots.KnownNever}
		w.hasUpdates(slots.Updates{LastComplete: never})

		w.manager().uninstallable = []string{"a\x1b[2J\n1", "b 1", "c 1", "d 1", "e 1"}
		w.installs(w.startPrepared(), "site 2")
		w.restart()
		w.hasUpdates(slots.Updates{LastComplete: never, LeftOut: "a [2J 1, b 1, c 1 and 2 more"})

		// There is nothing to install, and only a hold keeps a package back.
		w.manager().uninstallable = nil
		w.later(time.Hour)
		w.startPrepared()
		complete := slots.OccurredAt(w.entry().Updated)
		w.hasUpdates(slots.Updates{LastComplete: complete, KeptBack: "held"})

		repo.version = 3
		w.later(time.Hour)
		w.startPrepared()
		w.endUpdate("exit status 1")
		w.hasUpdates(slots.Updates{LastComplete: complete, HasFailed: true})
	})
}

func TestLastCompleteUpdateOfAnEarlierJournal(t *testing.T) {
	const first, second = `"2019-03-01T02:00:00Z"`, `"2019-03-02T02:00:00Z"`
	unknown := slots.Occurrence{Known: slots.NotKnown}
	for name, test := range map[string]struct {
		journal string
		want    slots.Updates
	}{
		"no update": {`{"up_to_date":` + first + `}`, slots.Updates{LastComplete: slots.Occurrence{Known: slots.KnownNever}}},
		"complete": {
			`{"up_to_date":` + first + `,"updated":` + first + `,"last_update":{"unit":"u"}}`,
			slots.Updates{LastComplete: slots.OccurredAt(time.Date(2019, 3, 1, 2, 0, 0, 0, time.UTC))},
		},
		"incomplete": {
			`{"up_to_date":` + first + `,"updated":` + second + `,"last_update":{"unit":"u","is_incomplete":true}}`,
			slots.Updates{LastComplete: unknown, LeftOut: "some packages"},
		},
		"counted from later": {
			`{"up_to_date":` + second + `,"updated":` + first + `,"last_update":{"unit":"u"}}`, slots.Updates{LastComplete: unknown},
		},
		"clock was ahead": {
			`{"up_to_date":"2999-01-01T00:00:00Z","updated":"2999-01-01T00:00:00Z","last_update":{"unit":"u"}}`, slots.Updates{LastComplete: unknown},
		},
		"damaged": {`{`, slots.Updates{LastComplete: unknown}},
	} {
		t.Run(name, func(t *testing.T) {
			withRepository(t, func(w *world, _ *repository) {
				testenv.Must(w, w.agent.StateDir.Write("machine", test.journal))
				for range 2 { // the second agent reads what the first one has saved
					w.restart()
					w.hasUpdates(test.want)
				}
			})
		})
	}
}

func TestEntryKeepsSinceWhenARebootIsWanted(t *testing.T) {
	withRepository(t, func(w *world, _ *repository) {
		w.machine.wanted = []string{"kernel"}
		w.settle()
		if since := w.entry().WantedSince; since.IsZero() || !since.Equal(w.agent.journal.Need.Since) {
			w.Errorf("the holder's entry wants a reboot since %v, want %v", since, w.agent.journal.Need.Since)
		}
	})
}
