package storage

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/coordd/internal/storage/damage"
	"github.com/coordd/coordd/proto/coordpb"
)

// TestOwnerOfData starts members with the data of member a, whose name and URLs are in the store.
func TestOwnerOfData(t *testing.T) {
	created := oneOfThree(t)
	own := created.PeerURLs
	elsewhere := []string{"http://127.0.0.1:3"}
	ofB := []string{"http://127.0.0.1:1"}
	s, err := Open(created)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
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
		s.Name, s.PeerURLs, s.ListenPeerURLs = tc.name, tc.advertise, tc.listen
		err := s.checkOwner()
		if !tc.isRefused && err != nil {
			t.Errorf("%s: %v", tc.does, err)
		}
		if tc.isRefused && (err == nil || !strings.Contains(err.Error(), "belongs to member a at "+own[0]) || !strings.Contains(err.Error(), "--name a")) {
			t.Errorf("%s: %v; want an error that names the owner of the data and a remedy", tc.does, err)
		}
	}
}

// TestCopyAmongEqualNames checks that the data of one member are refused at another one with the same name.
func TestCopyAmongEqualNames(t *testing.T) {
	cfg := oneOfThree(t)
	s, err := Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	var renames []proto.Message
	for _, m := range s.Store.Members() {
		renames = append(renames, &coordpb.MemberPublishRequest{Id: m.Id, Name: "localhost"})
	}
	s.Store.Apply(2, 1, renames)
	s.Name = "localhost"
	if err := s.checkOwner(); err != nil {
		t.Error(err)
	}
	s.PeerURLs = []string{"http://127.0.0.1:1"}
	s.ListenPeerURLs = s.PeerURLs
	if err := s.checkOwner(); err == nil {
		t.Error("the data of another member with the same name are accepted")
	}
}

// TestRenamedMemberIsNotItsOwnSource checks that a rebuild asks only the others, although --initial-cluster still has
// the previous name of this member.
func TestRenamedMemberIsNotItsOwnSource(t *testing.T) {
	cfg := oneOfThree(t)
	cfg.Name = "store-1"
	others, err := (&rebuild{Storage: &Storage{Config: cfg}, report: new(damage.Report)}).known()
	if err != nil {
		t.Fatal(err)
	}
	if len(others) != 2 || member.IndexByURLs(others, cfg.PeerURLs) >= 0 {
		t.Errorf("a rebuild would ask %s, want only b and c", member.Describe(others))
	}
}
