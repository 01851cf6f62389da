package cluster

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

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/cmd/coordctl/internal/freshness"
	"github.com/coordd/coordd/cmd/coordctl/internal/output"
)

var memberCommand = cli.Command{
	Use:   "member",
	Short: "List, add, remove and change members",
	Example: `  coordctl member list -w table
  coordctl member add n4 --peer-urls=https://10.0.0.4:2380 --learner
  coordctl member promote 8e9e05c52164694d`,
	Sub: []cli.Command{
		cli.WithFlags(memberListCommand), cli.WithFlags(memberAddCommand), cli.WithFlags(memberUpdateCommand), cli.WithFlags(memberKeepCommand), memberPlanCommand,
		memberRetireCommand,
		{
			Use:   "remove <memberID>",
			Short: "Remove a member permanently",
			Long: `Remove a member permanently. Its server exits with 1, and its last message explains how to use the machine again.
A server that reaches no other member keeps running, but serves no clients.

If the machine was started with --join, it becomes an observer. It gets no vote until 'coordctl member keep --allow NAME'.`,
			Example: `  coordctl member remove 8e9e05c52164694d`,
			Needs:   cli.NeedsRoot,
			Args:    oneMember,
			Check:   checkMember,
			Ask: func(r cli.Request) (output.Result, error) {
				resp, err := r.MemberRemove(r.Ctx, memberArg(r))
				return memberChanged(r, (*pb.MemberRemoveResponse)(resp), "removed from"), err
			},
		}, {
			Use:     "promote <memberID>",
			Short:   "Turn a learner into a voting member",
			Long:    "Turn a learner into a voting member. The cluster refuses until the learner has nine tenths of the leader's log.",
			Example: `  coordctl member promote 8e9e05c52164694d`,
			Needs:   cli.NeedsRoot,
			Args:    oneMember,
			Check:   checkMember,
			Ask: func(r cli.Request) (output.Result, error) {
				resp, err := r.MemberPromote(r.Ctx, memberArg(r))
				return memberChanged(r, (*pb.MemberPromoteResponse)(resp), "promoted in"), err
			},
		}},
}

var oneMember = cli.Exactly(1, "a member ID").Naming(cli.Member)

func checkMember(r cli.Request) error {
	if _, err := strconv.ParseUint(r.Args[0], 16, 64); err != nil {
		return exit.BadArguments("bad member ID %q: it must be a hexadecimal number; `coordctl member list` shows the IDs", r.Args[0])
	}
	return nil
}

// memberArg returns the argument of a command with checkMember.
func memberArg(r cli.Request) uint64 {
	id, _ := strconv.ParseUint(r.Args[0], 16, 64)
	return id
}

func checkPeerURLs(flag string) error {
	if flag == "" {
		return exit.BadArguments("member peer urls not provided; add --peer-urls=http://HOST:2380")
	}
	for url := range strings.SplitSeq(flag, ",") {
		if !strings.Contains(url, "://") {
			return fmt.Errorf("--peer-urls %s: write http://%s, or https:// if the members use TLS", url, url)
		}
	}
	return nil
}

func memberUpdateCommand(f *pflag.FlagSet) cli.Command {
	urls := f.String("peer-urls", "", "comma-separated list of all peer URLs; it replaces the old one")
	return cli.Command{
		Use:     "update <memberID>",
		Short:   "Change the peer URLs of a member",
		Example: `  coordctl member update 8e9e05c52164694d --peer-urls=https://10.0.0.5:2380`,
		Needs:   cli.NeedsRoot,
		Args:    oneMember,
		Check: func(r cli.Request) error {
			if err := checkMember(r); err != nil {
				return err
			}
			return checkPeerURLs(*urls)
		},
		Ask: func(r cli.Request) (output.Result, error) {
			resp, err := r.MemberUpdate(r.Ctx, memberArg(r), strings.Split(*urls, ","))
			return memberChanged(r, (*pb.MemberUpdateResponse)(resp), "updated in"), err
		},
	}
}

// membership is the response to a change of one member.
type membership interface {
	output.Response
	GetMembers() []*pb.Member
}

// membersResult returns the result of a response about members. write adds what is not a field of these members.
func membersResult(r cli.Request, m output.Response, members []*pb.Member, write func(*output.Text)) output.Result {
	return output.Result{JSON: withIDs(r, m), Message: m, Text: func(t *output.Text) {
		t.Header(m.GetHeader())
		for _, member := range members {
			writeMember(t, member)
		}
		write(t)
	}}
}

func memberChanged(r cli.Request, m membership, did string) output.Result {
	return membersResult(r, m, m.GetMembers(), func(t *output.Text) {
		t.Linef("Member %16x %s cluster %16x", memberArg(r), did, m.GetHeader().GetClusterId())
	})
}

func memberListCommand(f *pflag.FlagSet) cli.Command {
	consistency := f.String("consistency", "l", "l: linearizable, always current; s: serializable, from one member and perhaps stale")
	return cli.Command{
		Use:   "list",
		Short: "List the cluster's members",
		Long: `List the cluster's members. Simple output has these columns: ID, status, name, peer URLs, client URLs, is learner.

Without a majority of the members, use --consistency s.`,
		Example: `  coordctl member list -w table`,
		Formats: output.AllFormats,
		Check:   func(cli.Request) error { return cli.CheckConsistency(*consistency) },
		Ask: func(r cli.Request) (output.Result, error) {
			list, err := listMembers(r, *consistency == "s")
			return membersResult(r, list, list.GetMembers(), func(t *output.Text) {
				t.Table("ID", "Status", "Name", "Peer Addrs", "Client Addrs", "Is Learner")
				for _, m := range list.GetMembers() {
					status := "started"
					if m.GetName() == "" {
						status = "unstarted"
					}
					t.RowAndLine(output.HexID(m.GetID()), status, m.GetName(),
						strings.Join(m.GetPeerURLs(), ","), strings.Join(m.GetClientURLs(), ","), m.GetIsLearner())
				}
			}), err
		},
	}
}

func listMembers(r cli.Request, serializable bool) (*pb.MemberListResponse, error) {
	return freshness.AskLocalIf(r, serializable, func() (*pb.MemberListResponse, error) {
		resp, err := r.MemberList(r.Ctx, cli.OptionIf(serializable, clientv3.WithSerializable()))
		return (*pb.MemberListResponse)(resp), err
	})
}

func writeMember(t *output.Text, m *pb.Member) {
	t.Field("ID", t.MemberID(m.GetID()))
	t.Quoted("Name", m.GetName())
	for _, u := range m.GetPeerURLs() {
		t.Quoted("PeerURL", u)
	}
	for _, u := range m.GetClientURLs() {
		t.Quoted("ClientURL", u)
	}
	t.Field("IsLearner", m.GetIsLearner())
	t.Gap()
}

var idInJSON = regexp.MustCompile(`"(cluster_id|member_id|ID|id)":\d+`)

// withIDs returns the JSON value of a message about members. With --hex, their IDs are hexadecimal strings: many JSON
// readers parse numbers as floating point, which loses the low digits of an ID.
func withIDs(r cli.Request, m proto.Message) any {
	encoded, err := json.Marshal(m)
	if !r.Hex || err != nil {
		return m
	}
	return json.RawMessage(idInJSON.ReplaceAllFunc(encoded, func(field []byte) []byte {
		name, number, _ := strings.Cut(string(field), ":")
		id, _ := strconv.ParseUint(number, 10, 64)
		return fmt.Appendf(nil, `%s:"%x"`, name, id)
	}))
}

func memberAddCommand(f *pflag.FlagSet) cli.Command {
	urls := f.String("peer-urls", "", "comma-separated URLs at which other members reach the new one")
	learner := f.Bool("learner", false, "add the member as a learner, without a vote")
	return cli.Command{
		Use:   "add <memberName>",
		Short: "Add a member to the cluster, before you start its server",
		Long: `Add a member to the cluster, then start its server with the settings that this command prints. coordd and etcd read them
from the environment; each is also a flag.

Use --learner to add a member safely. A learner receives all data but does not vote until you promote it, so the cluster
keeps its majority even if the new server does not start. Until then, it serves only serializable reads, its status and snapshots.
A cluster has one learner at a time, unless you raise --max-learners of coordd.

Without --learner, the new member counts towards the majority before it runs. Start it before you add another one.`,
		Example: `  coordctl member add n4 --peer-urls=https://10.0.0.4:2380 --learner
  coordctl member add n4 --peer-urls=https://10.0.0.4:2380`,
		Needs: cli.NeedsRoot,
		Args:  cli.AnyArguments.Naming(cli.NewName),
		Check: func(r cli.Request) error {
			if err := checkMemberName(r.Args); err != nil {
				return err
			}
			return checkPeerURLs(*urls)
		},
		Ask: func(r cli.Request) (output.Result, error) {
			add := r.MemberAdd
			if *learner {
				add = r.MemberAddAsLearner
			}
			resp, err := add(r.Ctx, strings.Split(*urls, ","))
			added := (*pb.MemberAddResponse)(resp)
			for _, m := range added.GetMembers() {
				if m.GetName() == r.Args[0] {
					r.Notef("Warning: the member at %s has the name %[2]s too: start the new one with another --name, and write that instead of %[2]s for its URL in --initial-cluster.",
						strings.Join(m.GetPeerURLs(), ","), r.Args[0])
				}
			}
			return membersResult(r, added, []*pb.Member{added.GetMember()}, func(t *output.Text) { writeSettings(t, added, r.Args[0], *urls) }), err
		},
	}
}

func checkMemberName(args []string) error {
	switch len(args) {
	case 0:
		return exit.BadArguments("member name not provided")
	case 1:
		return nil
	}
	if i := slices.IndexFunc(args, func(arg string) bool { return strings.HasPrefix(strings.ToLower(arg), "http") }); i >= 0 {
		return exit.BadArguments("too many arguments, did you mean --peer-urls=%s", args[i])
	}
	return exit.BadArguments("too many arguments %q: give one name", args)
}

// writeSettings writes what a new member needs to start.
func writeSettings(t *output.Text, added *pb.MemberAddResponse, name, urls string) {
	as := ""
	if added.GetMember().GetIsLearner() {
		as = "as learner "
	}
	t.Linef("Member %16x added %sto cluster %16x\n", added.GetMember().GetID(), as, added.GetHeader().GetClusterId())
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
	t.Linef("ETCD_NAME=%q", name)
	t.Linef("ETCD_INITIAL_CLUSTER=%q", strings.Join(cluster, ","))
	t.Linef("ETCD_INITIAL_ADVERTISE_PEER_URLS=%q", urls)
	t.Linef("ETCD_INITIAL_CLUSTER_STATE=%q", "existing")
}

var moveLeaderCommand = cli.Command{
	Use:   "move-leader <member ID or name>",
	Short: "Make another member the leader",
	Long: `Make another member the leader, for example before you stop the machine of the current leader. The current leader must be
in --endpoints.`,
	Example: `  coordctl --endpoints 10.0.0.1:2379,10.0.0.2:2379,10.0.0.3:2379 move-leader n2`,
	Formats: output.MessageFormats,
	Needs:   cli.NeedsRoot,
	Args:    cli.OneNonEmpty("the ID or the name of a member").Naming(cli.Member.AsTyped()),
	Run:     func(r cli.Request) error { return r.Timed(moveLeader) },
}

// findMember returns the ID of the member that the argument names. Anything else must be an ID itself.
func findMember(r cli.Request, c clientv3.Cluster) (uint64, error) {
	list, err := c.MemberList(r.Ctx, clientv3.WithSerializable())
	if err != nil {
		return 0, err
	}
	switch named := slices.DeleteFunc(list.Members, func(m *pb.Member) bool { return m.Name != r.Args[0] }); {
	case len(named) == 1:
		return named[0].ID, nil
	case len(named) > 1:
		return 0, exit.BadArguments("%d members have the name %q: give an ID; `coordctl member list` shows them", len(named), r.Args[0])
	case checkMember(r) != nil:
		return 0, exit.BadArguments("no member has the name or the ID %q; `coordctl member list` shows them", r.Args[0])
	}
	return memberArg(r), nil
}

// moveLeader sends the request to the endpoint that is the leader.
func moveLeader(r cli.Request) error {
	failed := exit.BadArguments("no leader endpoint given at %v: add the leader to --endpoints; `coordctl endpoint status --cluster -w table` shows it", r.Addresses)
	for _, endpoint := range r.Addresses {
		c, err := r.NewClient(endpoint)
		if err != nil {
			return err
		}
		defer c.Close()
		member, err := c.Status(r.Ctx, endpoint)
		if err != nil {
			failed = fmt.Errorf("ask %s whether it leads: %w", endpoint, err)
			continue
		}
		if member.Header.GetMemberId() == member.Leader {
			to, err := findMember(r, c)
			if err != nil {
				return err
			}
			resp, err := c.MoveLeader(r.Ctx, to)
			return r.PrintUnless(output.Done((*pb.MoveLeaderResponse)(resp), "Leadership transferred from %x to %x", member.Leader, to), err)
		}
	}
	return failed
}
