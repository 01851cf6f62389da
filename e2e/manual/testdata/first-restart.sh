# The machines a and b restart the one unit of the simulated systemd. e2e/machines restarts real ones.
addresses 10.0.0.1
. "$CLONE/e2e/manual/testdata/fleet.bash"
new_machine a
new_machine b

# The machines belong to a cluster, whose member and credentials the page must neither use nor disturb.
coordctl secret new /run/secret
use_secret
coordd --data-dir /var/lib/coordd --secret-file /run/secret --listen-client-urls https://0.0.0.0:2379 --advertise-client-urls https://10.0.0.1:2379
await "as_root credentials new b --role reboots --dir $fleet/b/etc/credentials"

unset -f coordd # the page starts it in the background
example first-restart 'coordctl secret new'
example first-restart 'coordctl --secret-file secret'
example first-restart 'export COORDD_CREDENTIALS'
export LOCKSMITHCTL_STABLE_FOR=100ms

# The simulated logind gives no inhibitor locks.
locksmithctl() { on "$here" env "COORDD_CREDENTIALS=$COORDD_CREDENTIALS" locksmithctl "$@" 2>&1 | sed -u '/^Cannot block shutdowns/d'; }

# The first restart lasts until the second one waits.
(
	here=a
	export LOCKSMITHCTL_CHECK="[/bin/sh, -c, 'until grep -rq Still.waiting: $OUTPUTS; do sleep 0.1; done']"
example first-restart 'locksmithctl restart nginx
Waiting for the restart lock
Restarting'
) &
first=$!
here=b
await 'locksmithctl --group unit-nginx.service history | grep rebooting'
example first-restart 'locksmithctl restart nginx
Waiting for the restart lock
Still'
wait $first

here=a
example first-restart 'locksmithctl restart nginx --check false' 15s=2s
here=b
example first-restart 'locksmithctl restart nginx --wait 5s'
here=a
example first-restart 'locksmithctl restart nginx --check true'
example first-restart 'unset COORDD_CREDENTIALS'
test -z "$(as_root get --prefix locksmith --keys-only)"
