# The examples of locksmithd and locksmithctl. Machines have the role reboots, and people the role operator.
one_machine
id=4f2e81a06f4b4e0d8a4b1f0b2f4ee4c1
rm -f /etc/machine-id
echo c988d2509fdf4cdcbed39037c56406fb >/etc/machine-id
mkdir -p /etc/locksmith/locksmithd.yaml.d
text rollouts 'rollouts:' >/etc/locksmith/locksmithd.yaml.d/50-own.yaml
text restarts 'rollouts:' | tee new.yaml >/etc/locksmith/locksmithd.yaml.d/50-restart.yaml

use_credentials --role reboots
agent default web-7 --machine-id $id --zone rack-7
agent default web-3
agent web web-1
mkdir /run/locksmith /var/lib/locksmith
help 'locksmithd config*' | has nginx.service
help 'locksmithd check'
help 'locksmithd --endpoints *' until 'locksmithctl explain c988'
await 'locksmithctl forget $(</etc/machine-id)' # its agent has stopped, so it counts as down
help 'locksmithd --group web *' until 'locksmithctl --group web explain c988 && curl -f http://127.0.0.1:9104/metrics'
await 'locksmithctl --group web forget $(</etc/machine-id)'

help 'locksmithctl lock'
help 'locksmithctl status*' | has c988
help 'locksmithctl unlock'
help 'locksmithctl lock 4f2e*' 4f2e81a06f4b4e0d8a4b1f0b2f4ee4c1=no-agent
help 'locksmithctl unlock 4f2e*' 4f2e81a06f4b4e0d8a4b1f0b2f4ee4c1=no-agent
locksmithctl lock broken
help 'locksmithctl unlock web-3 *' web-3=broken
help 'locksmithctl *plan*' | has idle
help 'locksmithctl updates' | has web-7
help 'locksmithctl --group web updates *' | has web-1
help 'locksmithctl explain *' | has web-7
help 'locksmithctl history*' | has 'broken power supply'
jq() { command jq --unbuffered "$@"; } # as on a terminal
help 'locksmithctl watch' until 'printed idle'
help 'locksmithctl watch *' until 'printed web-7'
echo '- {id: web-1, zone: rack-7}' >machines.yaml
help 'locksmithctl simulate *'
help 'locksmithctl pause --reason *'
help 'locksmithctl resume'
export INVOCATION_ID=$id
help 'locksmithctl start-slot *'
unset INVOCATION_ID

example tls 'new() {'
sign server ca -addext subjectAltName=IP:127.0.0.1
(umask 077 && echo $id >/etc/locksmith/tokens)
steady() { curl -f --cacert ca.pem "$1/v1/steady-state" -H 'fleet-lock-protocol: true' -d '{"client_params": {"id": "z", "group": "'"$2"'"}}'; }
help 'locksmithctl * serve --listen *' until "steady http://zincati:$id@10.0.0.1:3333 default"
help 'locksmithctl serve *' until "steady https://zincati:$id@127.0.0.1:3333 workers"

# The FleetLock server stands in for nginx, since it answers /healthz.
locksmithctl serve -listen 127.0.0.1:80 2>serve.log &
echo 'health: {boot_complete: false}' >/etc/locksmith/locksmithd.yaml.d/20-health.yaml
export DBUS_SYSTEM_BUS_ADDRESS=unix:path=$FAKE_SYSTEMD LOCKSMITHCTL_STABLE_FOR=1s
help 'locksmithctl *restart nginx --*' 1m=1s
help 'locksmithctl restart nginx'
unset LOCKSMITHCTL_STABLE_FOR
help 'locksmithctl reboot * --dry-run'
help 'locksmithctl reboot'
locksmithctl status | has c988
locksmithctl unlock

use_credentials --role operator
help 'locksmithctl pause --cluster *'
help 'locksmithctl resume --cluster'
help 'locksmithctl hold*' db-3=web-3 | has web-3
help 'locksmithctl unhold *' db-3=web-3
help 'locksmithctl members claim *' etcd-1=n1
help 'locksmithctl members forget *' etcd-1=n1
help 'locksmithctl members*' etcd-1=n1 etcd-2=n1 etcd-3=n1

# The agents' blackout stops each rollout, which is exit code 4.
help 'locksmithctl rollout start * --dry-run'
help 'locksmithctl rollout start * --needed' | has 'Nothing to do'
help 'locksmithctl rollout start * --update *' || [ $? = 4 ]; locksmithctl rollout cancel --group web
help 'locksmithctl rollout start * --wait' || [ $? = 4 ]; locksmithctl rollout cancel --group web
help 'locksmithctl rollout start *' >started
rollout=$(grep -oPm1 'Started rollout \K\w+' started)
help 'locksmithctl rollout status*' 4f2e81a06f=$rollout || [[ $? == [46] ]]
help 'locksmithctl rollout pause *'
help 'locksmithctl rollout resume'
help 'locksmithctl rollout skip *'
help 'locksmithctl rollout retry *'
help 'locksmithctl rollout cancel *'
help 'locksmithctl rollout wait*' 4f2e81a06f=$rollout || [ $? = 5 ]
help 'locksmithctl rollout list *' | has canceled

cp -a "$LOCKSMITHCTL_CREDENTIALS" alice
help 'locksmithctl policy*'
help 'locksmithctl *set-max *'
for group in default web; do
	agent $group gone-$group
	kill $! && wait $!
	await "locksmithctl --group $group plan | grep -E 'gone-$group .*(silent|missing)'"
done
help 'locksmithctl forget web-3' web-3=gone-default
help 'locksmithctl --group web forget *' web-3=gone-web
agent default lost
kill $! && wait $!
await "locksmithctl plan | grep -E 'lost .*(silent|missing)'"
help 'locksmithctl forget --force *' web-3=lost | has 'Gave up on lost'
help 'locksmithctl send-need-reboot'
