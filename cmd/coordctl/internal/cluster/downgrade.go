package cluster

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/output"
)

var downgradeCommand = cli.Command{
	Use:   "downgrade",
	Short: "Prepare the cluster for the previous minor version",
	Long: `Prepare an etcd cluster for the previous minor version. coordd refuses this: see docs/guides/upgrade.md.

  1. Check that a downgrade is possible: downgrade validate
  2. Start the downgrade: downgrade enable
  3. Replace the servers one by one

The downgrade ends when all servers have the target version, or with downgrade cancel.`,
	Example: `  coordctl downgrade validate 3.6
  coordctl downgrade enable 3.6
  coordctl downgrade cancel`,
	Needs: cli.NeedsRoot,
	Sub: []cli.Command{{
		Use:     "validate <TARGET_VERSION>",
		Short:   "Check whether a downgrade to a version is possible",
		Example: `  coordctl downgrade validate 3.6`,
		Args:    cli.OneNonEmpty("a target version"),
		Ask:     downgrade(clientv3.DowngradeValidate),
	}, {
		Use:     "enable <TARGET_VERSION>",
		Short:   "Start a downgrade to a version",
		Example: `  coordctl downgrade enable 3.6`,
		Args:    cli.OneNonEmpty("a target version"),
		Ask:     downgrade(clientv3.DowngradeEnable),
	}, {
		Use:     "cancel",
		Short:   "Cancel the current downgrade",
		Example: `  coordctl downgrade cancel`,
		Ask:     downgrade(clientv3.DowngradeCancel),
	}},
}

func downgrade(action clientv3.DowngradeAction) func(cli.Request) (output.Result, error) {
	return func(r cli.Request) (output.Result, error) {
		resp, err := r.Downgrade(r.Ctx, action, r.Arg(0))
		m := (*pb.DowngradeResponse)(resp)
		return output.Done(m, "Downgrade %s success, cluster version %s", r.Cmd.Name(), m.GetVersion()), err
	}
}
