package coordd

import (
	"log/slog"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/damage"
	"github.com/coordd/coordd/proto/coordpb"
)

// TestOwnerOfData starts members with the data of member a, whose name and URLs are in the store.
func TestOwnerOfData(t *testing.T) {
	created := oneOfThree(t)
	own := created.InitialAdvertisePeerURLs
	elsewhere := []string{"http://127.0.0.1:3"}
	ofB := []string{"http://127.0.0.1:1"}
	s, err := openStorage(&created, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer s.close()
	for _, tc := range []struct {
		does              string
		name              string
		advertise, listen []string
		isRefused         bool
	}{
		{"same flags", "a", own, own, false},
		{"another name", "store-1", own, own, false},
		{"the name of b", "b", own, own, false},
		{"another name, and one more URL", "store-1", append(elsewhere, own...), own, false},
		{"another name, and the URL in capitals", "store-1", []string{strings.ToUpper(own[0][:4]) + own[0][4:]}, elsewhere, false},
		{"another name, and the URL only to listen on", "store-1", []string{"http://localhost:2380"}, own, false},
		{"other URLs", "a", elsewhere, elsewhere, false},
		{"another name and other URLs", "store-1", elsewhere, elsewhere, true},
		{"a copy at b", "b", ofB, ofB, true},
	} {
		cfg := created
		cfg.Name, cfg.InitialAdvertisePeerURLs, cfg.ListenPeerURLs = tc.name, tc.advertise, tc.listen
		err := s.checkOwner(&cfg, nil)
		if !tc.isRefused && err != nil {
			t.Errorf("%s: %v", tc.does, err)
		}
		if tc.isRefused && (err == nil || !strings.Contains(err.Error(), "belong to member a at "+own[0]) || !strings.Contains(err.Error(), "--name a")) {
			t.Errorf("%s: %v; want an error that names the owner of the data and a remedy", tc.does, err)
		}
	}
}

// TestCopyAmongEqualNames checks that the data of one member are refused at another one with the same name.
func TestCopyAmongEqualNames(t *testing.T) {
	cfg := oneOfThree(t)
	s, err := openStorage(&cfg, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer s.close()
	var renames []proto.Message
	for _, m := range s.store.Members() {
		renames = append(renames, &coordpb.MemberPublishRequest{Id: m.Id, Name: "localhost"})
	}
	s.store.Apply(2, 1, renames)
	cfg.Name = "localhost"
	if err := s.checkOwner(&cfg, nil); err != nil {
		t.Error(err)
	}
	cfg.InitialAdvertisePeerURLs = []string{"http://127.0.0.1:1"}
	cfg.ListenPeerURLs = cfg.InitialAdvertisePeerURLs
	if err := s.checkOwner(&cfg, nil); err == nil {
		t.Error("the data of another member with the same name are accepted")
	}
}

// TestRenamedMemberServes renames a member and checks that the cluster learns its new name.
func TestRenamedMemberServes(t *testing.T) {
	cfg := oneOfThree(t)
	cfg.InitialCluster = ""
	for _, name := range []string{"localhost", "store-1"} {
		cfg.Name = name
		server, err := Start(cfg, slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		select {
		case <-server.Ready():
		case <-server.Failed():
			t.Errorf("%s: %v", name, server.Err())
		}
		members := server.storage.store.Members()
		server.Stop()
		if len(members) != 1 || members[0].Name != name {
			t.Errorf("members %v, want one with the name %s", members, name)
		}
	}
}

// TestRenamedMemberIsNotItsOwnSource checks that a rebuild asks only the others, although --initial-cluster still has
// the previous name of this member.
func TestRenamedMemberIsNotItsOwnSource(t *testing.T) {
	cfg := oneOfThree(t)
	cfg.Name = "store-1"
	others, err := (&rebuild{cfg: &cfg, report: new(damage.Report)}).known()
	if err != nil {
		t.Fatal(err)
	}
	if len(others) != 2 || indexByURLs(others, cfg.InitialAdvertisePeerURLs) >= 0 {
		t.Errorf("a rebuild would ask %s, want only b and c", describe(others))
	}
}
