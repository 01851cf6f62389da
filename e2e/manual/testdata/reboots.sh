# The guides about reboots, one after the other on the machines web-1 to web-3.
one_machine
. "$CLONE/e2e/manual/testdata/fleet.bash"

on_member reboots
new_machine web-1
example reboots 'coordctl credentials new'
for page in windows-and-limits rollouts no-reboot; do says $page '--role operator'; done
on_client reboots --role operator
mv web-1 $fleet/web-1/etc/credentials
new_machine web-2 --role reboots
new_machine web-3 --role reboots
for name in web-1 web-2 web-3; do base_settings $name; done
here=web-1
example reboots 'locksmithd check'
here=
for name in web-1 web-2 web-3; do power_on $name; done
shows '3 idle'

touch $fleet/web-1/broken
for name in web-1 web-2; do
	text reboots 'touch' | on $name sh
	shows "$name .*(rebooting|waits)"
done
await "test -e $fleet/web-1/off"
example reboots 'locksmithctl plan'
example no-reboot 'locksmithctl explain'
example rollouts 'locksmithctl explain'
rm $fleet/web-2/run/reboot-required
shows 'web-2 .*idle'
rm $fleet/web-1/broken
shows '3 idle'
example reboots 'locksmithctl history'

here=web-2
example rollouts 'locksmithctl lock'
example rollouts 'locksmithctl unlock'
here=

example windows-and-limits 'locksmithctl policy --window'
example windows-and-limits 'locksmithctl policy --blackout'
# The reader's own time is outside the window.
locksmithctl policy --blackout none --window "$(date -d '+12 hours' +%H:%M) 3h UTC"
touch $fleet/web-1/run/reboot-required
shows 'web-1 .*closed'
example windows-and-limits 'locksmithctl explain'
rm $fleet/web-1/run/reboot-required
shows '3 idle'
locksmithctl policy --window none

for name in web-2 web-3; do
	text windows-and-limits 'machine:' | settings $name 50-own
done
reload web-2 web-3
for name in web-2 web-3; do shows "$name .*rack-7"; done
example windows-and-limits 'locksmithctl simulate'
example windows-and-limits 'locksmithctl policy --max'
example windows-and-limits 'locksmithctl policy --pause-between'
locksmithctl policy --max 1 --pause-between 0

example rollouts 'locksmithctl pause'
example rollouts 'locksmithctl resume'
example rollouts 'locksmithctl hold'
example rollouts 'locksmithctl unhold'

program web-1 backup-running 'echo the nightly backup runs; exit 1'
text windows-and-limits 'windows:' | sed '/users:/,$d' | settings web-1 50-own
reload web-1
here=web-1
example windows-and-limits 'locksmithd check'

program web-1 selftest true
text hooks 'hooks:' | sed -n '/^health:/,$p' | grep -v ' tcp:\| http:$\|{url:' | settings web-1 50-own
reload web-1
example hooks 'locksmithd check'
here=
text hooks 'hooks:' | sed -n '/^health:/,$p' | grep -v ' tcp:' | settings web-1 50-own
echo 'health: {stable_for: 0s, deadline: 1s}' | settings web-1 60-no-servers
touch $fleet/web-1/run/reboot-required
reload web-1
shows 'web-1 .*failed'
example hooks 'locksmithctl plan'
rm $fleet/web-1/etc/locksmithd.yaml.d/[56]0-*
shows '3 idle'

program web-1 drain 'echo the load balancer does not answer; exit 1'
program web-1 undrain true
text hooks 'hooks:' | sed '/^health:/,$d' | settings web-1 50-own
reload web-1
touch $fleet/web-1/run/reboot-required
shows 'web-1 .*back_off'
example hooks 'locksmithctl explain'
rm $fleet/web-1/run/reboot-required $fleet/web-1/etc/locksmithd.yaml.d/50-own.yaml
on web-1 sh -c 'echo >/run/reboot' # ends its back-off
shows '3 idle'

# The drain of a web server. Its wait lasts until the load balancer has seen the error.
text hooks 'location = /in-service' >location.conf
cat >nginx.conf <<NGINX
daemon off; pid /run/nginx.pid; error_log stderr; events {}
http {
	access_log off;
	server { listen 127.0.0.1:8080; return 200 ok; }
	server { listen 127.0.0.1:8081; include $PWD/location.conf; }
}
NGINX
mkdir -p /var/lib/nginx
start_job 'exec_on web-1 nginx -e stderr -c "$PWD/nginx.conf" 2>nginx.log'
in_service() { curl -s -o /dev/null -w '%{http_code}' http://127.0.0.1:8081/in-service | has "$1"; }
await 'in_service 200'
program web-1 sleep 'until [ -e /run/seen ]; do /bin/sleep 0.1; done'
text hooks '# Leave the load balancer' | sed 's|sleep|/usr/local/bin/sleep|' | settings web-1 50-own
reload web-1
touch $fleet/web-1/run/reboot-required
await 'in_service 503'
touch $fleet/web-1/run/seen
await 'in_service 200'
end_job
rm $fleet/web-1/bin/sleep $fleet/web-1/etc/locksmithd.yaml.d/50-own.yaml
shows '3 idle'

locksmithctl policy --max 2
example windows-and-limits 'locksmithctl policy --soak'
need_reboot web-1
await 'locksmithctl explain web-1 | grep "Kernel: *6.1.0-21"'
shows '3 idle'
for name in web-2 web-3; do
	need_reboot $name
	shows "$name .*stage 1 waits"
done
example windows-and-limits 'locksmithctl plan'
touch $fleet/web-3/broken
locksmithctl policy --max 1 --soak 0

await "test -e $fleet/web-3/off"
touch $fleet/web-1/run/reboot-required
shows 'web-1 .*waits'
example no-reboot 'locksmithctl plan'
for lease in $(as_root lease list | tail -n +2); do # the lease of web-3 would last another minute
	if as_root lease timetolive --keys "$lease" | grep "$(<$fleet/web-3/machine-id)"; then as_root lease revoke "$lease"; fi
done
example no-reboot 'locksmithctl forget'
example no-reboot 'locksmithctl policy --dead-holder'
example windows-and-limits 'locksmithctl policy --count-missing=false'
