// Package credentials implements coordctl credentials, which keeps a user in the cluster and a folder for its client in step.
//
// The type issuer orders the steps so that a failed command can be repeated, newFolder writes the files, certifier adds a
// user certificate, and rights turns flags into the roles of package access. Clients read a folder with recipes/credentials.
package credentials

import (
	"github.com/spf13/pflag"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/output"
)

// Command is coordctl credentials.
var Command = cli.Command{
	Use:   "credentials",
	Short: "Give a machine, a program or a person access to a cluster with a secret",
	Long: `Credentials are a user with a random password, in a directory with the files user, password, endpoints and ca.pem.
'coordctl user list' shows the users. 'coordctl user delete NAME' revokes one immediately.`,
	Example: `  coordctl credentials new web-7 --role reboots
  coordctl credentials grant web-7 --lock-prefix cron/
  coordctl credentials renew web-7`,
	Needs: cli.NeedsRoot,
	Sub:   []cli.Command{cli.WithFlags(newCredentialsCommand), cli.WithFlags(grantCredentialsCommand), cli.WithFlags(renewCredentialsCommand), cli.WithFlags(refreshCredentialsCommand), cli.WithFlags(kubernetesCredentialsCommand)},
}

func newCredentialsCommand(f *pflag.FlagSet) cli.Command {
	var i issuer
	var wanted rights
	wanted.bind(f)
	i.bind(f)
	return cli.Command{
		Use:   "new NAME",
		Short: "Create a user, and a directory with its credentials",
		Long: `Create the user NAME and the directory NAME. Run it on a member, or with --secret-file, or with credentials of role root.
The first use enables user authentication. After a failure, run the same command again.

  --role reboots       a machine with locksmithd. It takes slots, and only reads policies, holds and rollouts
  --role operator      a person or script that also changes those
  --role lock-viewer   a person who sees all holders and waiters, and changes nothing. Queues stay hidden
  --role status-viewer the same, and machines and rollouts: all that 'coordctl status' needs
  --role root          everything. The backup needs it, and so does managing members and users
  --lock-prefix shop/  the locks, semaphores, elections, queues, barriers and latches named shop or shop/...
  --prefix shop/       the same, and reading and writing the keys that begin with shop/
  --locks              the locks, semaphores, elections, queues, barriers and latches of all applications

etcdctl and etcd's libraries keep the lock NAME in keys below NAME/. So a user's locks exclude theirs only with --prefix.

A new role reboots limits the two prefixes that it writes to 95 MiB each, so that no machine can fill a store with the
default quota. With a smaller quota, lower each to a sixteenth of it: see 'coordctl limit'.

Copy the directory to the client. locksmithd finds it as /etc/locksmith/credentials; coordctl and locksmithctl take
--credentials.

Programs that know no passwords, such as kube-apiserver, need --certificate. The certificate has the user's rights, and ends
when the user is deleted or gets a new password.`,
		Example: `  coordctl credentials new web-7 --role reboots
  coordctl credentials new shop --lock-prefix shop/
  coordctl credentials new backup --role root --dir /etc/coordd/backup`,
		Formats: output.PlainFormats,
		Args:    cli.OneNonEmpty("the name of a user"),
		Check:   wanted.check,
		Run: func(r cli.Request) error {
			return i.run(r, func(r cli.Request) error {
				if err := i.create(r, wanted.roles()); err != nil {
					return err
				}
				wanted.noteEtcdTools(r)
				wanted.warnOfEtcdLayoutUsers(r)
				return nil
			})
		},
	}
}

func renewCredentialsCommand(f *pflag.FlagSet) cli.Command {
	i := issuer{updates: true}
	i.bind(f)
	return cli.Command{
		Use:   "renew NAME",
		Short: "Give a user a new password, and write its directory again",
		Long: `Give the user NAME a new password, and write it and the present CA to its directory. The roles stay, and so do the owners
and modes of the files. The directory keeps its endpoints, unless you give --client-urls. Without that flag, the command refuses
a directory of another cluster.

The old password stops working immediately. A running program logs in with the new one when its directory has it. Until then it
cannot renew its locks, and loses them within their TTL. Running commands of coordctl, such as a backup, may end meanwhile.

The user's certificates end too. The directory gets a new one if it had one, or with --certificate. That needs the secret.

Run only one renew for a user at a time, and repeat one that was interrupted.`,
		Example: `  coordctl credentials renew web-7`,
		Formats: output.PlainFormats,
		Args:    cli.OneNonEmpty("the name of a user").Naming(cli.User.AsTyped()),
		Run:     func(r cli.Request) error { return i.run(r, i.renew) },
	}
}
