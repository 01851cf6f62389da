# The beginning of each script. It is the machine 10.0.0.1, and ends at the first command that fails.
set -eEo pipefail
trap 'echo "failed: $BASH_COMMAND"; tail -n 15 ./*.log' ERR
mount -t proc proc /proc
mount -t tmpfs tmpfs /run
mount -t tmpfs tmpfs /var/lib
mkdir /run/etc /run/etc.work
mount -t overlay overlay -o lowerdir=/etc,upperdir=/run/etc,workdir=/run/etc.work /etc
rm -rf /etc/coordd /etc/locksmith
ip link set lo up
export COORDCTL_COMMAND_TIMEOUT=2m COORDCTL_DIAL_TIMEOUT=2m # for a busy machine

# addresses ADDRESS...: gives this machine the addresses of others too.
addresses() { for address; do ip address add "$address" dev lo; done; }

# has TEXT: fails unless the input contains the text.
has() {
	local input
	input=$(cat)
	[[ $input == *"$1"* ]] || { echo "no '$1' in: $input"; return 1; }
}

# await COMMAND: repeats it until it succeeds, for two minutes.
await() {
	local end=$((SECONDS + 120))
	until eval "$1" >await.log 2>&1; do
		((SECONDS < end)) || { echo "never succeeded: $1"; return 1; }
		sleep 0.3
	done
}

# coordd goes on in the background, as if it had a terminal of its own. stop ends all that run so.
coordd() {
	command coordd "$@" >>coordd.log 2>&1 &
	echo $! >>pids
}
stop() {
	for pid in $(cat pids); do
		kill "$pid" 2>/dev/null || true
		await "! grep -q 'State:.[^Z]' /proc/$pid/status"
	done
	rm pids
}

# member NAME N [FLAG]...: starts a member at 10.0.0.N, of the cluster $C.
member() {
	local client=http://10.0.0.$2:2379 peer=http://10.0.0.$2:2380
	coordd --name "$1" --initial-cluster "$C" --listen-client-urls "$client" --advertise-client-urls "$client" \
		--listen-peer-urls "$peer" --initial-advertise-peer-urls "$peer" "${@:3}"
}

# id_of NAME: prints the ID of the member with that name or peer URL.
id_of() { coordctl member list | grep -F ", $1," | cut -d, -f1; }
