package credentials

import (
	"slices"
	"testing"

	"github.com/coordd/coordd/proto/coordv1"
)

func TestFolderNamesFutureVoters(t *testing.T) {
	machines, wanted := voterURLs(&coordv1.ObserveMembersResponse{
		Policy:  &coordv1.VoterPolicy{Voters: 3},
		Members: []*coordv1.MemberView{{ClientUrls: []string{"http://a:1", "https://127.0.0.1:1", "unix://socket"}}, {}},
		Observers: []*coordv1.Observer{
			{ClientUrls: []string{"https://barred:1"}, MayVote: true, Barred: true},
			{ClientUrls: []string{"https://reader:1"}},
			{ClientUrls: []string{"https://b:1"}, MayVote: true},
			{ClientUrls: []string{"https://c:1"}, MayVote: true},
			{ClientUrls: []string{"https://spare:1"}, MayVote: true},
		},
	})
	if got := clientURLs(slices.Concat(machines...)); wanted != 3 || !slices.Equal(got, []string{"https://a:1", "https://b:1", "https://c:1"}) {
		t.Errorf("endpoints %q for %d voters", got, wanted)
	}
}
