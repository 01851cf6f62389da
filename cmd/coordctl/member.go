package main

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/pflag"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/protobuf/proto"
)

var memberCommand = command{
	use:   "member",
	short: "List, add, remove and change members",
	example: `  coordctl member list -w table
  coordctl member add n4 --peer-urls=https://10.0.0.4:2380 --learner
  coordctl member promote 8e9e05c52164694d`,
	sub: []command{
		withFlags(memberListCommand), withFlags(memberAddCommand), withFlags(memberUpdateCommand), withFlags(memberKeepCommand), memberPlanCommand,
		memberRetireCommand,
		{
			use:   "remove <memberID>",
			short: "Remove a member permanently",
			long: `Remove a member permanently. Its server stops. To use the machine again, delete its data directory and add it as a new member.

If the machine was started with --join, it becomes an observer. It gets no vote until 'coordctl member keep --allow NAME'.`,
			example: `  coordctl member remove 8e9e05c52164694d`,
			args:    oneMember,
			check:   checkMember,
			ask: func(r request) (result, error) {
				resp, err := r.MemberRemove(r.ctx, r.member())
				return memberChanged(r, (*pb.MemberRemoveResponse)(resp), "removed from"), err
			},
		}, {
			use:     "promote <memberID>",
			short:   "Turn a learner into a voting member",
			long:    "Turn a learner into a voting member. The cluster refuses until the learner has caught up with the leader.",
			example: `  coordctl member promote 8e9e05c52164694d`,
			args:    oneMember,
			check:   checkMember,
			ask: func(r request) (result, error) {
				resp, err := r.MemberPromote(r.ctx, r.member())
				return memberChanged(r, (*pb.MemberPromoteResponse)(resp), "promoted in"), err
			},
		}},
}

var oneMember = exactly(1, "a member ID")

func checkMember(r request) error {
	if _, err := strconv.ParseUint(r.args[0], 16, 64); err != nil {
		return badArguments("bad member ID %q: it must be a hexadecimal number; `coordctl member list` shows the IDs", r.args[0])
	}
	return nil
}

// member returns the argument of a command with checkMember.
func (r request) member() uint64 {
	id, _ := strconv.ParseUint(r.args[0], 16, 64)
	return id
}

func checkPeerURLs(flag string) error {
	if flag == "" {
		return badArguments("member peer urls not provided; add --peer-urls=http://HOST:2380")
	}
	for url := range strings.SplitSeq(flag, ",") {
		if !strings.Contains(url, "://") {
			return fmt.Errorf("--peer-urls %s: write http://%s, or https:// if the members use TLS", url, url)
		}
	}
	return nil
}

func memberUpdateCommand(f *pflag.FlagSet) command {
	urls := f.String("peer-urls", "", "comma-separated list of all peer URLs; it replaces the old one")
	return command{
		use:     "update <memberID>",
		short:   "Change the peer URLs of a member",
		example: `  coordctl member update 8e9e05c52164694d --peer-urls=https://10.0.0.5:2380`,
		args:    oneMember,
		check: func(r request) error {
			if err := checkMember(r); err != nil {
				return err
			}
			return checkPeerURLs(*urls)
		},
		ask: func(r request) (result, error) {
			resp, err := r.MemberUpdate(r.ctx, r.member(), strings.Split(*urls, ","))
			return memberChanged(r, (*pb.MemberUpdateResponse)(resp), "updated in"), err
		},
	}
}

// membership is the response to a change of one member.
type membership interface {
	response
	GetMembers() []*pb.Member
}

// membersResult returns the result of a response about members. write adds what is not a field of these members.
func membersResult(r request, m response, members []*pb.Member, write func(*text)) result {
	return result{r.withIDs(m), m, func(t *text) {
		t.header(m.GetHeader())
		for _, member := range members {
			t.member(member)
		}
		write(t)
	}}
}

func memberChanged(r request, m membership, did string) result {
	return membersResult(r, m, m.GetMembers(), func(t *text) {
		t.linef("Member %16x %s cluster %16x", r.member(), did, m.GetHeader().GetClusterId())
	})
}

func memberListCommand(f *pflag.FlagSet) command {
	consistency := f.String("consistency", "l", "l: linearizable, always current; s: serializable, from one member and perhaps stale")
	return command{
		use:   "list",
		short: "List the cluster's members",
		long: `List the cluster's members. Simple output has these columns: ID, status, name, peer URLs, client URLs, is learner.

Without a majority of the members, use --consistency s.`,
		example: `  coordctl member list -w table`,
		formats: allFormats,
		check:   func(request) error { return checkConsistency(*consistency) },
		ask: func(r request) (result, error) {
			list, err := listMembers(r, *consistency == "s")
			return membersResult(r, list, list.GetMembers(), func(t *text) {
				t.table("ID", "Status", "Name", "Peer Addrs", "Client Addrs", "Is Learner")
				for _, m := range list.GetMembers() {
					status := "started"
					if m.GetName() == "" {
						status = "unstarted"
					}
					t.rowAndLine(hexID(m.GetID()), status, m.GetName(),
						strings.Join(m.GetPeerURLs(), ","), strings.Join(m.GetClientURLs(), ","), m.GetIsLearner())
				}
			}), err
		},
	}
}

func listMembers(r request, serializable bool) (*pb.MemberListResponse, error) {
	return askLocalIf(r, serializable, func() (*pb.MemberListResponse, error) {
		resp, err := r.MemberList(r.ctx, optionIf(serializable, clientv3.WithSerializable()))
		return (*pb.MemberListResponse)(resp), err
	})
}

func (t *text) member(m *pb.Member) {
	t.field("ID", t.memberID(m.GetID()))
	t.quoted("Name", m.GetName())
	for _, u := range m.GetPeerURLs() {
		t.quoted("PeerURL", u)
	}
	for _, u := range m.GetClientURLs() {
		t.quoted("ClientURL", u)
	}
	t.field("IsLearner", m.GetIsLearner())
	t.gap()
}

var idInJSON = regexp.MustCompile(`"(cluster_id|member_id|ID|id)":\d+`)

// withIDs returns the JSON value of a message about members. With --hex, their IDs are hexadecimal strings: many JSON
// readers parse numbers as floating point, which loses the low digits of an ID.
func (r request) withIDs(m proto.Message) any {
	encoded, err := json.Marshal(m)
	if !r.hex || err != nil {
		return m
	}
	return json.RawMessage(idInJSON.ReplaceAllFunc(encoded, func(field []byte) []byte {
		name, number, _ := strings.Cut(string(field), ":")
		id, _ := strconv.ParseUint(number, 10, 64)
		return fmt.Appendf(nil, `%s:"%x"`, name, id)
	}))
}

func memberAddCommand(f *pflag.FlagSet) command {
	urls := f.String("peer-urls", "", "comma-separated URLs at which other members reach the new one")
	learner := f.Bool("learner", false, "add the member as a learner, without a vote")
	return command{
		use:   "add <memberName>",
		short: "Add a member to the cluster, before you start its server",
		long: `Add a member to the cluster, then start its server with the settings that this command prints. coordd and etcd read them
from the environment; each is also a flag.

Use --learner to add a member safely. A learner receives all data but does not vote until you promote it, so the cluster
keeps its majority even if the new server does not start.`,
		example: `  coordctl member add n4 --peer-urls=https://10.0.0.4:2380 --learner
  coordctl member add n4 --peer-urls=https://10.0.0.4:2380`,
		args: anyArguments,
		check: func(r request) error {
			if err := checkMemberName(r.args); err != nil {
				return err
			}
			return checkPeerURLs(*urls)
		},
		ask: func(r request) (result, error) {
			add := r.MemberAdd
			if *learner {
				add = r.MemberAddAsLearner
			}
			resp, err := add(r.ctx, strings.Split(*urls, ","))
			added := (*pb.MemberAddResponse)(resp)
			for _, m := range added.GetMembers() {
				if m.GetName() == r.args[0] {
					r.notef("Warning: the member at %s has the name %[2]s too: start the new one with another --name, and write that instead of %[2]s for its URL in --initial-cluster.",
						strings.Join(m.GetPeerURLs(), ","), r.args[0])
				}
			}
			return membersResult(r, added, []*pb.Member{added.GetMember()}, func(t *text) { t.settings(added, r.args[0], *urls) }), err
		},
	}
}

func checkMemberName(args []string) error {
	switch len(args) {
	case 0:
		return badArguments("member name not provided")
	case 1:
		return nil
	}
	if i := slices.IndexFunc(args, func(arg string) bool { return strings.HasPrefix(strings.ToLower(arg), "http") }); i >= 0 {
		return badArguments("too many arguments, did you mean --peer-urls=%s", args[i])
	}
	return badArguments("too many arguments %q: give one name", args)
}

// settings writes what a new member needs to start.
func (t *text) settings(added *pb.MemberAddResponse, name, urls string) {
	as := ""
	if added.GetMember().GetIsLearner() {
		as = "as learner "
	}
	t.linef("Member %16x added %sto cluster %16x\n", added.GetMember().GetID(), as, added.GetHeader().GetClusterId())
	var cluster []string
	for _, m := range added.GetMembers() {
		named := m.GetName()
		if m.GetID() == added.GetMember().GetID() {
			named = name
		}
		for _, u := range m.GetPeerURLs() {
			cluster = append(cluster, named+"="+u)
		}
	}
	t.linef("ETCD_NAME=%q", name)
	t.linef("ETCD_INITIAL_CLUSTER=%q", strings.Join(cluster, ","))
	t.linef("ETCD_INITIAL_ADVERTISE_PEER_URLS=%q", urls)
	t.linef("ETCD_INITIAL_CLUSTER_STATE=%q", "existing")
}

var moveLeaderCommand = command{
	use:   "move-leader <member ID or name>",
	short: "Make another member the leader",
	long: `Make another member the leader, for example before you stop the machine of the current leader. The current leader must be
in --endpoints.`,
	example: `  coordctl --endpoints 10.0.0.1:2379,10.0.0.2:2379,10.0.0.3:2379 move-leader n2`,
	formats: messageFormats,
	args:    oneNonEmpty("the ID or the name of a member"),
	run:     func(r request) error { return r.timed(moveLeader) },
}

// findMember returns the ID of the member that the argument names. Anything else must be an ID itself.
func findMember(r request, c clientv3.Cluster) (uint64, error) {
	list, err := c.MemberList(r.ctx, clientv3.WithSerializable())
	if err != nil {
		return 0, err
	}
	switch named := slices.DeleteFunc(list.Members, func(m *pb.Member) bool { return m.Name != r.args[0] }); {
	case len(named) == 1:
		return named[0].ID, nil
	case len(named) > 1:
		return 0, badArguments("%d members have the name %q: give an ID; `coordctl member list` shows them", len(named), r.args[0])
	case checkMember(r) != nil:
		return 0, badArguments("no member has the name or the ID %q; `coordctl member list` shows them", r.args[0])
	}
	return r.member(), nil
}

// moveLeader sends the request to the endpoint that is the leader.
func moveLeader(r request) error {
	failed := badArguments("no leader endpoint given at %v: add the leader to --endpoints; `coordctl endpoint status --cluster -w table` shows it", r.endpoints)
	for _, endpoint := range r.endpoints {
		c, err := r.client(endpoint)
		if err != nil {
			return err
		}
		defer c.Close()
		member, err := c.Status(r.ctx, endpoint)
		if err != nil {
			failed = fmt.Errorf("ask %s whether it leads: %w", endpoint, err)
			continue
		}
		if member.Header.GetMemberId() == member.Leader {
			to, err := findMember(r, c)
			if err != nil {
				return err
			}
			resp, err := c.MoveLeader(r.ctx, to)
			return r.printUnless(done((*pb.MoveLeaderResponse)(resp), "Leadership transferred from %x to %x", member.Leader, to), err)
		}
	}
	return failed
}
