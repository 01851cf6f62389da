package recipes_test

import (
	"errors"
	"slices"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/services"
)

func TestCandidatesOutliveTheirSessions(t *testing.T) {
	recipes.OnEachStore(t, func(t *testing.T, client *clientv3.Client) {
		ctx, name := t.Context(), "service "+keys.NewAttempt()
		var sessions []*recipes.Session
		var all []*services.Candidacy
		for _, host := range []string{"a", "b"} {
			s := recipes.OpenSessionOn(t, client, host)
			sessions, all = append(sessions, s), append(all, services.NewCandidacy(s, name, "one image"))
			if err := all[len(all)-1].Enroll(ctx); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := recipes.NewElection(sessions[1], name, nil).Campaign(ctx, ""); err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(all[0].Withdraw(ctx, "reboot"), sessions[0].Close()); err != nil {
			t.Fatal(err)
		}
		if err := all[1].Withdraw(ctx, "reboot"); !errors.Is(err, services.ErrLastCandidate) {
			t.Errorf("the last candidate withdraws: %v", err)
		}
		listed, err := services.List(ctx, client)
		at := slices.IndexFunc(listed, func(s services.Service) bool { return s.Name == name })
		if err != nil || at < 0 || len(listed[at].Candidates) != 2 {
			t.Fatalf("the services are %+v, %v", listed, err)
		}
		down, leader := listed[at].Candidates[0], listed[at].Leading()
		if down.IsReady || down.Note != "reboot" || leader == nil || leader.Host != "b" || !leader.IsReady {
			t.Fatalf("the service is %+v", listed[at])
		}
		if err := services.Forget(ctx, client, *leader); !errors.Is(err, services.ErrCandidateIsReady) {
			t.Errorf("a ready candidate is forgotten: %v", err)
		}
		if err := errors.Join(services.Forget(ctx, client, down), all[1].Retire(ctx)); err != nil {
			t.Fatal(err)
		}
		if s, err := services.Read(ctx, client, name); err != nil || len(s.Candidates) > 0 {
			t.Errorf("at the end, the service is %+v, %v", s, err)
		}
	})
}
