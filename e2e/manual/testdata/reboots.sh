# Two agents that never reboot: their window is closed, and their command does nothing.
coordd
await 'coordctl endpoint health'
export LOCKSMITHCTL_TIMEOUT=2m
mkdir -p /etc/locksmith/locksmithd.yaml.d
settings=/etc/locksmith/locksmithd.yaml.d/50-own.yaml
text ROLLOUTS 'rollouts:' >$settings
cat >/etc/locksmith/locksmithd.yaml <<'YAML'
rollouts: {without_users: true}
reboot: {command: ["true"]}
blackouts: [{from: 2000-01-01, to: 2200-01-01}]
machine: {store_member: none}
YAML
agent() {
	mkdir "/run/$2"
	STATE_DIRECTORY=/run/$2 RUNTIME_DIRECTORY=/run/$2 locksmithd --group "$1" --machine-id "$2" --set machine.hostname="$2" >>agents.log 2>&1 &
	await "locksmithctl --group $1 plan | has '1 idle'"
}
agent default db-3
agent web web-1

example REBOOTS 'locksmithctl policy --max'
locksmithctl lock web-3
example REBOOTS 'locksmithctl unlock'
example REBOOTS 'locksmithctl pause'
example REBOOTS 'locksmithctl policy --window'
locksmithctl history | has 'the migration runs'

# The reader closes the laptop instead of waiting.
locksmithctl() {
	if [[ $* == *--wait ]]; then
		command locksmithctl rollout cancel --group web || true
		command locksmithctl "$@" --wait-timeout 2s || [[ $? == @(4|124) ]]
	else
		command locksmithctl "$@"
	fi
}
example ROLLOUTS '$ locksmithctl rollout start --group web --dry-run' | has web-1
example ROLLOUTS '$ locksmithctl rollout start --group web --at'
export LOCKSMITHCTL_GROUP=web
example ROLLOUTS '$ locksmithctl rollout status' || [ $? = 4 ]
example ROLLOUTS 'locksmithctl rollout start --group web --restart'
example README 'locksmithctl rollout start'
(! locksmithctl --group web rollout status) | has 'expires before' # the agent's blackout
locksmithctl --group web explain web-1 | has 'Rollout:'
locksmithctl --group web plan | has 'is not over'
example ROLLOUTS '$ locksmithctl rollout pause'
locksmithctl rollout list | has canceled

curl() { if [ "$1" = -N ]; then command curl -m 2 "$@" || [ $? = 28 ]; else command curl "$@"; fi; }
example LOCKSMITH 'curl'
locksmithctl plan | has 'the new kernel does not boot'

cp $settings new.yaml
export RUNTIME_DIRECTORY=/run/web-1
example LOCKSMITH 'locksmithd config' | has nginx.service

# A route of coordd that accepts any JSON stands in for the chat server.
text NOTIFICATIONS 'notify:' >$settings
(umask 077 && echo http://127.0.0.1:2379/v3/maintenance/status >/etc/locksmith/webhook)
example NOTIFICATIONS 'locksmithd test-notification'
