package locks

import (
	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/output"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/admin"
)

var epochCommand = cli.Command{
	Use:   "epoch",
	Short: "Show or raise the epoch of fencing tokens",
	Long: `Show or raise the epoch of fencing tokens. A restored backup sets revisions back, so an old token could look newer than a
new one. Tokens therefore also contain the epoch: the value of the key ` + recipes.EpochKey + `, or 0 without it.

coordd raises the epoch after coordctl snapshot restore and --force-new-cluster. After any other restore, raise it yourself
before clients connect again.`,
	Example: `  coordctl epoch
  coordctl epoch bump`,
	Formats: output.PlainFormats,
	Needs:   func(r cli.Request) string { return r.KeyAdvice(recipes.EpochKey, cli.Read) },
	Ask: func(r cli.Request) (output.Result, error) {
		epoch, _, err := admin.ReadEpoch(r.Ctx, r)
		return output.Number("Epoch", epoch), err
	},
	Sub: []cli.Command{{
		Use:   "bump",
		Short: "Raise the epoch and print it",
		Long:  `Raise the epoch and print it. Connect clients only afterwards, or restart them: they cannot compare old and new tokens.`,
		Example: `  etcdutl snapshot restore backup.db --data-dir /var/lib/etcd
  systemctl start etcd
  coordctl epoch bump`,
		Formats: output.PlainFormats,
		Needs:   cli.NeedsRoot,
		Ask: func(r cli.Request) (output.Result, error) {
			epoch, err := admin.BumpEpoch(r.Ctx, r)
			return output.Number("Epoch", epoch), err
		},
	}},
}
