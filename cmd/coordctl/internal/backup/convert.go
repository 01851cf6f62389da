package backup

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/pflag"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/cmd/coordctl/internal/fileowner"
	"github.com/coordd/coordd/cmd/coordctl/internal/output"
	"github.com/coordd/coordd/coordd/datatool"
)

func convertCommand(f *pflag.FlagSet) cli.Command {
	to := f.String("to", "", "directory to create, for the directories of all members; without it, convert writes nothing")
	walDir := f.String("wal-dir", "", "directory of etcd's log, if it is not in the data directory")
	learners := f.Uint32("max-learners", 1, "the --max-learners of etcd; it refused members beyond that")
	newest := f.Bool("newest", false, "confirm that no other member has a newer log")
	return cli.Command{
		Use:   "convert ETCD-DATA-DIR… [--to DIR]",
		Short: "Create coordd's data directories from those of a stopped etcd cluster",
		Long: `Create the data directories of a coordd cluster from those of a stopped cluster of etcd 3.5 to 3.7. The new cluster has
the same keys, revisions, leases, users, roles, alarms and members. The files of etcd do not change.

  1. Stop all members of etcd. If there is only one, continue with step 3.
  2. On each machine, run convert without --to. It shows the last term and entry of the member's log.
  3. On the machine with the highest term, and among equal terms the highest entry, run convert with --to. Add --newest if
     there are several members. DIR then contains one directory for each member.
  4. Move each directory to the machine of its member and make coordd's user the owner. Start coordd with the flags of etcd,
     but with this --data-dir and without --wal-dir.

As in a Raft election, the member with the newest log of a majority has all acknowledged writes. If you give the
directories of a majority as arguments, convert finds the newest log itself, and --newest is not needed.

If convert refuses an incomplete log, start etcd on it once more and stop it with SIGTERM. All directories must come from
one run of convert. To go back to etcd, restore a backup of coordd with etcdutl.`,
		Example: `  coordctl convert /var/lib/etcd                                    # shows the end of the log
  coordctl convert /var/lib/etcd --to /var/lib/coordd-new           # one member
  coordctl convert /var/lib/etcd --to /var/lib/coordd-new --newest  # several members, on the machine with the newest log
  coordctl convert a.etcd b.etcd c.etcd --to new                    # several members, from copies`,
		Offline: true,
		Formats: output.RecordFormats,
		Args:    cli.AtLeast(1, "the data directory of at least one etcd member"),
		Run: func(r cli.Request) error {
			if *walDir != "" && len(r.Args) > 1 {
				return exit.BadArguments("--wal-dir works only with one data directory, but there are %d", len(r.Args))
			}
			var found []*datatool.EtcdMember
			for _, dir := range r.Args {
				m, err := datatool.OpenEtcd(datatool.DataDir{Data: dir, WAL: *walDir})
				if err != nil {
					return err
				}
				defer m.Close() // its lock protected only reads
				found = append(found, m)
				if m.ClusterID != found[0].ClusterID {
					return fmt.Errorf("%s is of cluster %x, %s of cluster %x: give the directories of one cluster", found[0].DataDir, found[0].ClusterID, dir, m.ClusterID)
				}
			}
			if *to != "" {
				return convert(r, datatool.ConvertConfig{Members: found, To: *to, Newest: *newest, MaxLearners: *learners})
			}
			for _, m := range found {
				r.Record(struct {
					DataDir   string `json:"dataDir"`
					ClusterID string `json:"clusterID"`
					MemberID  string `json:"memberID"`
					Term      uint64 `json:"term"`
					Index     uint64 `json:"index"`
				}{m.DataDir, output.HexID(m.ClusterID), output.HexID(m.MemberID), m.Term, m.Index},
					"%s: the log of etcd member %s ends at term %d, entry %d", m.DataDir, output.HexID(m.MemberID), m.Term, m.Index)
			}
			return nil
		},
	}
}

func convert(r cli.Request, cfg datatool.ConvertConfig) error {
	files := planHandover(cfg.To, fileowner.Service())
	defer files.close()
	stop := r.ShowElapsed("Converting " + cfg.Source())
	made, err := datatool.Convert(cfg)
	stop()
	if errors.Is(err, datatool.ErrOtherLogs) {
		return fmt.Errorf("%w. Run 'coordctl convert' without --to on each machine, then with --to and --newest on the machine with the newest log", err)
	} else if err != nil {
		return err
	}
	for _, m := range made {
		r.Record(struct {
			DataDir  string   `json:"dataDir"`
			Name     string   `json:"name"`
			MemberID string   `json:"memberID"`
			PeerURLs []string `json:"peerURLs"`
		}{m.DataDir, m.Name, output.HexID(m.MemberID), m.PeerURLs}, "Created %s for member %s at %s", m.DataDir, m.Name, strings.Join(m.PeerURLs, ", "))
	}
	files.finish(r)
	r.Record(nil, "Move each directory to the machine of its member. Start coordd there with the flags of etcd, but with this --data-dir and without --wal-dir. "+
		"List all members in --initial-cluster, and set --initial-cluster-state existing: then a member that loses its disk begins no second cluster.")
	return nil
}
