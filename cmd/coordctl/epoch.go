package main

import "github.com/coordd/coordd/recipes"

var epochCommand = command{
	use:   "epoch",
	short: "Show or raise the epoch of fencing tokens",
	long: `Show or raise the epoch of fencing tokens. A restored backup sets revisions back, so an old token could look newer than a
new one. Tokens therefore also contain the epoch: the value of the key ` + recipes.EpochKey + `, or 0 without it.

coordd raises the epoch after coordctl snapshot restore and --force-new-cluster. After any other restore, raise it yourself
before clients connect again.`,
	example: `  coordctl epoch
  coordctl epoch bump`,
	formats: plainFormats,
	ask: func(r request) (result, error) {
		epoch, _, err := recipes.ReadEpoch(r.ctx, r)
		return number("Epoch", epoch), err
	},
	sub: []command{{
		use:   "bump",
		short: "Raise the epoch and print it",
		long:  `Raise the epoch and print it. Connect clients only afterwards, or restart them: they cannot compare old and new tokens.`,
		example: `  etcdutl snapshot restore backup.db --data-dir /var/lib/etcd
  systemctl start etcd
  coordctl epoch bump`,
		formats: plainFormats,
		ask: func(r request) (result, error) {
			epoch, err := recipes.BumpEpoch(r.ctx, r)
			return number("Epoch", epoch), err
		},
	}},
}
