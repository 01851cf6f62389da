package cluster

import (
	"regexp"
	"strings"
	"testing"
	"unicode/utf8"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/proto/coordv1"
)

// TestStatusTable checks that the table of an old, large cluster fits into 120 columns, and shows a column if only one
// member reports it.
func TestStatusTable(t *testing.T) {
	status := func(endpoint string, id uint64, change func(*pb.StatusResponse)) endpointStatus {
		s := &pb.StatusResponse{
			Header: &pb.ResponseHeader{MemberId: id}, Version: "3.7.12", StorageVersion: "3.7.0", DbSize: 7_400_000_000,
			DbSizeInUse: 6_100_000_000, DbSizeQuota: 8_600_000_000, Leader: 1 << 63, RaftTerm: 1234, RaftIndex: 987654321, RaftAppliedIndex: 987654321,
		}
		change(s)
		return endpointStatus{Endpoint: endpoint, Status: s}
	}
	healthy := func(*pb.StatusResponse) {}
	for name, c := range map[string]struct {
		change func(*pb.StatusResponse)
		want   []string
	}{
		"healthy":   {healthy, []string{" leader ", " follower ", "987654321"}},
		"learner":   {func(s *pb.StatusResponse) { s.IsLearner = true }, []string{" learner "}},
		"behind":    {func(s *pb.StatusResponse) { s.RaftAppliedIndex -= 77 }, []string{"NOT APPLIED", " 77 "}},
		"alarm":     {func(s *pb.StatusResponse) { s.Errors = []string{"alarm:NOSPACE"} }, []string{"ERRORS", "alarm:NOSPACE"}},
		"downgrade": {func(s *pb.StatusResponse) { s.DowngradeInfo = &pb.DowngradeInfo{Enabled: true, TargetVersion: "3.6.0"} }, []string{"DOWNGRADE TO", "3.6.0"}},
	} {
		r := []endpointStatus{status("https://10.100.12.13:2379", 1<<63, healthy), status("https://10.100.12.14:2379", 1<<63+1, c.change)}
		table, err := statusResult(r).Encode("table", false)
		if err != nil {
			t.Fatal(err)
		}
		for _, want := range c.want {
			if !strings.Contains(string(table), want) {
				t.Errorf("%s: the table does not contain %q:\n%s", name, want, string(table))
			}
		}
		first, _, _ := strings.Cut(string(table), "\n")
		if width := utf8.RuneCountInString(first); name == "healthy" && width > 120 {
			t.Errorf("the table has %d columns, want at most 120:\n%s", width, string(table))
		}
	}
}

// TestReleasesOfAMixedCluster has this release, earlier ones as a member and as an observer, and a server that tells nothing.
func TestReleasesOfAMixedCluster(t *testing.T) {
	var statuses []endpointStatus
	for i, endpoint := range []string{"a", "b", "c", "d"} {
		statuses = append(statuses, endpointStatus{Endpoint: endpoint, Status: &pb.StatusResponse{Header: &pb.ResponseHeader{MemberId: uint64(i + 1)}}})
	}
	statuses[0].Coordd = &coorddRelease{"v5", 3, 2}
	view := &coordv1.ObserveMembersResponse{
		Members:   []*coordv1.MemberView{{Id: 2, State: &coordv1.MemberState{Format: 2}}, {Id: 4}},
		Observers: []*coordv1.Observer{{Id: 3, Version: "v4", Format: 3}},
	}
	var table strings.Builder
	if err := showReleases(cli.Request{Session: &cli.Session{Format: "table"}, Stdout: &table}, statuses, view); err != nil {
		t.Fatal(err)
	}
	cells := strings.Join(regexp.MustCompile(`[a-z0-9]+`).FindAllString(table.String(), -1), " ")
	if want := "a v5 3 2 b unknown 2 unknown c v4 3 unknown d unknown unknown unknown"; cells != want {
		t.Errorf("want the cells %q:\n%s", want, table.String())
	}
}
