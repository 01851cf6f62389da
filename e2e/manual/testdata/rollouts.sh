# The guides about rollouts and restarts, on the machines web-1 to web-3 of the group web.
one_machine
. "$CLONE/e2e/manual/testdata/fleet.bash"
on_client rollouts --role operator
says restarts '--role operator'
shows() { await "locksmithctl --group web plan --all | grep -E '$1'"; }
locksmithctl serve --listen 127.0.0.1:80 2>serve.log & # stands in for nginx, but answers only /healthz
for name in web-1 web-2 web-3; do
	new_machine $name --role reboots
	base_settings $name
	echo 'machine: {group: web}' | settings $name 20-group
	text rollouts 'rollouts:' | settings $name 50-reboot
	text restarts 'rollouts:' | settings $name 50-restart
	text restarts 'LOCKSMITHCTL_CHECK' | sed 's|/$|/healthz|' >$fleet/$name/etc/restart-nginx.env
	echo LOCKSMITHCTL_STABLE_FOR=100ms >$fleet/$name/etc/restart.env
	power_on $name
done
shows '3 idle'

example rollouts 'locksmithctl rollout start --group web --dry-run'
later=$(date -d '+12 hours' +%H:%M)
example rollouts 'locksmithctl rollout start --group web --at' 02:00=$later
locksmithctl --group web explain web-1 | has 'Rollout:'
locksmithctl --group web plan | has 'is not over'
example rollouts 'locksmithctl rollout pause'
example rollouts 'locksmithctl rollout cancel'
locksmithctl rollout list | has canceled

# The night passes.
for name in web-1 web-2 web-3; do echo 6.12.9-amd64 >$fleet/$name/next-kernel; done
locksmithctl rollout start --group web --reason 'kernel 6.12' --wait
example rollouts 'locksmithctl rollout status'

export LOCKSMITHCTL_GROUP=web
example restarts 'locksmithctl rollout start' default=web
unset LOCKSMITHCTL_GROUP

example rollouts 'locksmithctl policy'
need_reboot web-1
shows 'web-1 .*needs reboot'
example rollouts 'locksmithctl plan'
example rollouts 'locksmithctl rollout start --group web --needed'
locksmithctl rollout wait

export LOCKSMITHCTL_GROUP=web
example restarts 'locksmithctl --group unit-nginx.service'
