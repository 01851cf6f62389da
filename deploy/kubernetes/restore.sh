#!/bin/sh
# Replaces the data of all members with a backup. It deletes nothing until a trial restore with the same
# arguments has succeeded. If it is interrupted, its last line says how to continue. See docs/guides/kubernetes.md.
# To shut out the clients, it needs the members' client port to be 2379, and their command and args as in members.yaml.
set -eu
manifests=$(dirname "$0")

usage='Usage: restore.sh [--at TIME | --rev REVISION] [--series NAME] [--without-copy] [KUBECTL-FLAG...]
       restore.sh --file FILE [--without-copy] [KUBECTL-FLAG...]

  --at TIME       restores the state at a date and time with a zone, such as 2026-12-22T10:00:00Z
  --rev REVISION  restores the last state with this revision
  --series NAME   chooses one series of the backup; alone, it restores the newest state of that series
  --file FILE     restores a file of coordctl snapshot save on this machine
  --without-copy  deletes the present data without first saving them to a file

Without one of the first four, it only lists what the backup has.'

fail() {
	echo "$*" >&2
	exit 1
}

# check OPTION VALUE PATTERN EXPECTED also keeps quotes out of the JSON below.
check() {
	if [ "$(printf '%s\n' "$2" | grep -Ex -- "$3")" != "$2" ] || [ -z "$2" ]; then fail "$1 must be $4. Nothing was changed."; fi
}

series=/backup/coordd moment='' file='' needs_copy=true
while [ $# -gt 0 ]; do
	case $1 in
	-h | --help) echo "$usage" && exit ;;
	--without-copy) needs_copy=false && shift && continue ;;
	--at=* | --rev=* | --series=* | --file=*) option=${1%%=*} value=${1#*=} && shift ;;
	--at | --rev | --series | --file) option=$1 value=${2:-} && shift $(($# > 1 ? 2 : 1)) ;;
	*) break ;;
	esac

	case $option in
	--at) # "10 minutes ago" would be later in the restore than in its trial, and the pod does not know your zone.
		check --at "$value" '[0-9]{4}-[0-9-]+[T ][0-9:.]+ ?(Z|UTC|[+-][0-9:]+)' 'a date and a time with a zone, such as 2026-12-22T10:00:00Z'
		moment="$moment, \"--at=$value\""
		;;
	--rev)
		check --rev "$value" '[0-9]+' 'a number'
		moment="$moment, \"--rev=$value\""
		;;
	--series)
		check --series "$value" '(/backup/coordd/)?[0-9]+-[0-9a-f]+' 'the name of a series, as this script lists it'
		series=/backup/coordd/${value##*/}
		;;
	--file)
		if [ ! -f "$value" ] || [ ! -r "$value" ]; then fail "--file must be a file that you can read. Nothing was changed."; fi
		file=$value
		;;
	esac
done
if [ -n "$file" ] && [ "$series$moment" != /backup/coordd ]; then
	fail "A file has only one state, so --file goes with neither --at, --rev nor --series. Nothing was changed."
fi
for flag; do
	case $flag in
	--at | --at=* | --rev | --rev=* | --series | --series=* | --file | --file=* | --without-copy)
		fail "Give $flag before the flags of kubectl. Nothing was changed."
		;;
	esac
done

objects=$(kubectl "$@" create --dry-run=client --kustomize "$manifests" \
	--output='jsonpath={.kind}/{.metadata.name}={.spec.template.spec.containers[0].image},{.metadata.namespace}{"\n"}')
IFS=, read -r image namespace <<-END
	$(echo "$objects" | sed -n 's|^StatefulSet/coordd=||p')
END
set -- "$@" --namespace "$namespace" # kustomization.yaml may name another one than kubectl would use

if [ "$series$moment$file" = /backup/coordd ]; then
	kubectl "$@" exec coordd-backup-0 -- coordctl backup list /backup/coordd ||
		fail "The list needs the pod of the backup. If that is stopped, run: kubectl scale statefulset/coordd-backup --replicas=1 $*"
	fail "Nothing was changed. To restore, give --at, --rev, --series or --file; --help explains them."
fi

# await_start JOB [FLAG...] prints the pod of a Job when its container has started.
await_start() {
	selector=batch.kubernetes.io/job-name=$1 shown=''
	shift
	columns='{.metadata.name} {.status.phase} {.status.containerStatuses[0].state.waiting.reason}{.status.conditions[?(@.reason=="Unschedulable")].message}'
	for _ in $(seq 300); do
		state=$(kubectl "$@" get pods --selector="$selector" --output="jsonpath={range .items[*]}$columns{end}") || return
		case $state in
		*' Pending '*Err* | *' Pending '*BackOff | *' Pending InvalidImageName') break ;;
		'' | *' Pending '*) [ "$state" = "$shown" ] || echo "$state" >&2 ;;
		*) echo "${state%% *}" && return ;;
		esac
		shown=$state
		sleep 1
	done
	echo "The pod does not start: ${state:-the Job has created none}" >&2
	kubectl "$@" describe jobs,pods --selector="$selector" | sed -n '/^Events:/,/^$/p' >&2
	return 1
}

# restore JOB VOLUME NODE FILE [FLAG...] runs restore.yaml with VOLUME as its data directory, and shows its output.
# NODE and FILE may be empty. A Job that fails stays.
restore() {
	job=$1 volumes=$2 node=$3 upload=$4
	shift 4
	input='"command": ["coordctl", "snapshot", "restore", "'$series'"'$moment']'
	if [ -n "$upload" ]; then
		input='"command": ["coordctl", "snapshot", "restore", "/dev/stdin"], "stdin": true, "stdinOnce": true'
		volumes=$volumes', {"name": "backup", "persistentVolumeClaim": null, "emptyDir": {}}'
	fi
	pod='{"nodeName": "'$node'", "containers": [{"name": "restore", "image": "'$image'", '$input'}], "volumes": ['$volumes']}'
	kubectl "$@" patch --local --filename "$manifests/restore.yaml" --output=json \
		--patch '{"metadata": {"name": "'"$job"'"}, "spec": {"template": {"spec": '"$pod"'}}}' | kubectl "$@" create --filename - || return

	pod=$(await_start "$job" "$@") || return
	if [ -n "$upload" ] && ! kubectl "$@" attach --stdin --quiet "$pod" <"$upload" >/dev/null 2>&1; then
		kubectl "$@" logs "$pod"
		echo "$upload did not reach the pod. You need the permission for 'kubectl attach'." >&2
		return 1
	fi
	kubectl "$@" logs --follow "$pod" | sed '/Next steps:$/,$d' # this script takes those steps

	while phase=$(kubectl "$@" get pod "$pod" --output='jsonpath={.status.phase}') && [ "$phase" = Running ]; do sleep 1; done
	if [ "$phase" != Succeeded ]; then
		kubectl "$@" get pod "$pod" --output='jsonpath=The restore has failed: {.status.containerStatuses[0].state.terminated.reason} {.status.message}{"\n"}' >&2
		return 1
	fi
	kubectl "$@" delete job "$job" --cascade=foreground
}

# stop STATEFULSET COMPONENT [FLAG...] returns when its pods are gone.
stop() {
	name=statefulset/$1 selector=app.kubernetes.io/name=coordd,app.kubernetes.io/component=$2
	shift 2
	kubectl "$@" scale "$name" --replicas=0
	kubectl "$@" wait pods --for=delete --selector="$selector" --timeout=10m
}

scratch='{"name": "data", "persistentVolumeClaim": null, "emptyDir": {}}' # the volume of a trial

all_members=app.kubernetes.io/name=coordd,app.kubernetes.io/component=member

# ready_members [FLAG...] prints the members that reach a majority. Those have every acknowledged write.
ready_members() {
	kubectl "$@" get pods --selector="$all_members" \
		--output='jsonpath={range .items[*]}{.status.conditions[?(@.type=="Ready")].status},{.metadata.name}{"\n"}{end}' | sed -n 's/^True,//p'
}

# save MEMBER [FLAG...] saves the data of a member to a new file, whose name it leaves in $saved, and tries that file.
save() {
	member=$1
	shift
	saved=coordd-before-restore-$(date -u +%Y%m%dT%H%M%SZ)-$member.db

	# kubectl also succeeds if it has written only a part of the file.
	if (umask 077 && kubectl "$@" exec "$member" -- coordctl snapshot save /dev/stdout --command-timeout=10m >"$saved.part") &&
		restore coordd-restore-trial "$scratch" '' "$saved.part" "$@" && mv "$saved.part" "$saved"; then
		echo "The data of $member are in $saved."
		return
	fi

	rm -f "$saved.part"
	kubectl "$@" delete job coordd-restore-trial --ignore-not-found --cascade=foreground
	return 1
}

# save_present [FLAG...] saves the data that the restore replaces, because the backup may be stopped or behind. It exits unless
# the copy is that of a ready member.
save_present() {
	ready=$(ready_members "$@")
	for name in $ready; do
		if save "$name" "$@"; then return; fi
	done

	if [ -z "$ready" ]; then
		echo 'No member is ready, so each may lack some writes. Saving those that answer.'
		for name in $(kubectl "$@" get pods --selector="$all_members" --output='jsonpath={.items[*].metadata.name}'); do
			save "$name" "$@" || true
		done
	fi
	fail "There is no complete copy of the present data in $PWD, for the reason above." \
		"If an interrupted run has saved them, or if you need no copy, repeat this command with --without-copy."
}

# container_field NAME [FLAG...] prints a field of the members' container as JSON.
container_field() {
	path='.spec.template.spec.containers[?(@.name=="coordd")].'$1
	shift
	kubectl "$@" get statefulset/coordd --output="jsonpath={$path}"
}

# shut_out_clients [FLAG...] restarts the members so that they serve clients only on loopback. apply.sh undoes that.
shut_out_clients() {
	# The last flag outranks earlier ones, variables and a file of settings.
	args=$(container_field args "$@")
	args=${args%]}', "--listen-client-urls=https://127.0.0.1:2379", "--listen-client-http-urls="]'
	kubectl "$@" patch statefulset/coordd --patch '{"spec": {"template": {"spec": {"containers": [{"name": "coordd", "args": '"$args"'}]}}}}'

	# A pod that is created before the controller has seen the patch would serve clients again.
	generation=$(kubectl "$@" get statefulset/coordd --output='jsonpath={.metadata.generation}')
	kubectl "$@" wait statefulset/coordd --for="jsonpath={.status.observedGeneration}=$generation" --timeout=5m >/dev/null

	# kubectl's own wait can take a new pod for the old one of the same name.
	uids='jsonpath={range .items[*]}{.metadata.uid}{"\n"}{end}'
	old=$(kubectl "$@" get pods --selector="$all_members" --output="$uids")
	kubectl "$@" delete pods --selector="$all_members" --wait=false
	for _ in $(seq 600); do
		present=$(kubectl "$@" get pods --selector="$all_members" --output="$uids")
		if ! echo "$present" | grep -qxF "$old" && [ -n "$(ready_members "$@")" ]; then return; fi
		sleep 1
	done

	kubectl "$@" get pods --selector="$all_members" >&2
	fail 'After ten minutes, an old pod is still there, or no new one is ready.' \
		'The pod of a lost node goes only when you delete that Node.'
}

claim=$(kubectl "$@" get statefulset/coordd --ignore-not-found --output='jsonpath={.spec.volumeClaimTemplates[0].spec}')
[ -n "$claim" ] || fail "coordd is not installed in this namespace. Give --namespace, or first run apply.sh. Nothing was changed."
if $needs_copy && { [ "$(container_field command "$@")" != '["coordd"]' ] || [ -z "$(container_field args "$@")" ]; }; then
	fail "This script can shut out the clients only if the members have the command [coordd], and their flags in args." \
		"Change that, or stop the clients, save a snapshot yourself, and add --without-copy. Nothing was changed."
fi
kubectl "$@" delete jobs coordd-restore-trial coordd-restore --ignore-not-found --cascade=foreground

echo '== Trying the restore. The members keep serving.'
trap 'exit 1' INT TERM HUP
trap 'kubectl "$@" delete job coordd-restore-trial --ignore-not-found --cascade=foreground
	echo "This run has changed nothing, for the reason above." >&2' EXIT
node='' # the backup continues, and only one node can have its volume
[ -n "$file" ] || node=$(kubectl "$@" get pod coordd-backup-0 --ignore-not-found --output='jsonpath={.spec.nodeName}')
restore coordd-restore-trial "$scratch" "$node" "$file" "$@"

if $needs_copy; then
	echo '== The trial has succeeded. Saving the present data, while the members keep serving.'
	echo "The copy for an undo can lack what is written inside the members' pods, or through an observer of your own."
	save_present "$@"

	echo '== Shutting out the clients, and saving the data again with their last writes.'
	trap 'echo "No data was deleted, but clients cannot reach the members. Run this command again, or apply.sh $* to give up." >&2' EXIT
	shut_out_clients "$@"
	save_present "$@"
	echo "To undo this restore, run: $0 --file $saved $*"
fi

echo '== Replacing the members.'
trap 'echo "The restore is not finished, and the members are stopped. Correct the cause, and run this command again with --without-copy." >&2' EXIT
stop coordd member "$@"
stop coordd-backup backup "$@"
kubectl "$@" delete pvc --selector="$all_members"
labels='{"app.kubernetes.io/name": "coordd", "app.kubernetes.io/component": "member"}'
echo '{"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data-coordd-0", "labels": '"$labels"'}, "spec": '"$claim"'}' |
	kubectl "$@" create --filename -
restore coordd-restore '{"name": "data"}' '' "$file" "$@"

echo '== The data is restored. Starting the members; if that is interrupted, apply.sh finishes it.'
trap - EXIT
exec "$manifests/apply.sh" "$@"
