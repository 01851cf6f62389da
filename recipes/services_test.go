package recipes

import (
	"errors"
	"slices"
	"testing"

	"github.com/coordd/coordd/recipes/internal/keys"
)

func TestCandidatesOutliveTheirSessions(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		ctx, name := f.Context(), "service "+keys.NewAttempt()
		var sessions []*Session
		var all []*Candidacy
		for _, host := range []string{"a", "b"} {
			s := openSession(f.T, f.client, 60)
			s.host = host
			sessions, all = append(sessions, s), append(all, NewCandidacy(s, name, "one image"))
			if err := all[len(all)-1].Enroll(ctx); err != nil {
				f.Fatal(err)
			}
		}
		if _, err := NewElection(sessions[1], name, nil).Campaign(ctx, ""); err != nil {
			f.Fatal(err)
		}
		if err := errors.Join(all[0].Withdraw(ctx, "reboot"), sessions[0].Close()); err != nil {
			f.Fatal(err)
		}
		if err := all[1].Withdraw(ctx, "reboot"); !errors.Is(err, ErrLastCandidate) {
			f.Errorf("the last candidate withdraws: %v", err)
		}
		listed, err := ListServices(ctx, f.client)
		at := slices.IndexFunc(listed, func(s Service) bool { return s.Name == name })
		if err != nil || at < 0 || len(listed[at].Candidates) != 2 {
			f.Fatalf("the services are %+v, %v", listed, err)
		}
		down, leader := listed[at].Candidates[0], listed[at].Leading()
		if down.IsReady || down.Note != "reboot" || leader == nil || leader.Host != "b" || !leader.IsReady {
			f.Fatalf("the service is %+v", listed[at])
		}
		if err := ForgetCandidate(ctx, f.client, *leader); !errors.Is(err, ErrCandidateIsReady) {
			f.Errorf("a ready candidate is forgotten: %v", err)
		}
		if err := errors.Join(ForgetCandidate(ctx, f.client, down), all[1].Retire(ctx)); err != nil {
			f.Fatal(err)
		}
		if s, err := ReadService(ctx, f.client, name); err != nil || len(s.Candidates) > 0 {
			f.Errorf("at the end, the service is %+v, %v", s, err)
		}
	})
}
