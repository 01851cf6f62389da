#!/bin/sh
# Installs or upgrades coordd, and waits until all members are ready. It can be interrupted and repeated.
# Its arguments go to kubectl: deploy/kubernetes/apply.sh --namespace shop
#
# It replaces outdated pods by evictions. Those obey the PodDisruptionBudget, so no member stops while another is not ready.
set -eu
manifests=$(dirname "$0")

running=$(kubectl "$@" get statefulset/coordd --ignore-not-found --output='jsonpath={.spec.replicas}')
objects=$(kubectl "$@" create --dry-run=client --kustomize "$manifests" --output='jsonpath={.kind}/{.metadata.name}={.spec.replicas}{"\n"}')
wanted=$(echo "$objects" | sed -n 's|^StatefulSet/coordd=||p')
if [ "${running:-0}" -ne 0 ] && [ "$running" -ne "$wanted" ]; then
	echo "coordd has $running replicas, but kustomization.yaml has $wanted. Nothing was changed." >&2
	echo "Set count: $running there, or first run: kubectl scale statefulset/coordd --replicas=$wanted" >&2
	exit 1
fi

kubectl "$@" apply --kustomize "$manifests"
kubectl "$@" delete job/coordd-certificates --ignore-not-found # of an earlier release; it stays if it never ran

# revision STATEFULSET [FLAG...] prints the revision that its pods should have.
revision() {
	name=statefulset/$1
	shift
	generation=$(kubectl "$@" get "$name" --output='jsonpath={.metadata.generation}')
	kubectl "$@" wait "$name" --for="jsonpath={.status.observedGeneration}=$generation" --timeout=5m >/dev/null
	kubectl "$@" get "$name" --output='jsonpath={.status.updateRevision}'
}
members=$(revision coordd "$@")
backup=$(revision coordd-backup "$@")
namespace=$(kubectl "$@" get statefulset/coordd --output='jsonpath={.metadata.namespace}')

# evict POD UID [FLAG...] fails if the budget allows no eviction now. The UID spares a successor with the same name.
evict() {
	path=/api/v1/namespaces/$namespace/pods/$1/eviction
	eviction='{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "'$1'"}, "deleteOptions": {"preconditions": {"uid": "'$2'"}}}'
	shift 2
	echo "$eviction" | kubectl "$@" create --raw "$path" --filename - 2>&1 >/dev/null
}

shown=
while :; do
	pods=$(kubectl "$@" get pods --selector='app.kubernetes.io/name=coordd,app.kubernetes.io/component in (member, backup)' \
		--output='jsonpath={range .items[*]}{.metadata.name},{.metadata.uid},{.metadata.labels.controller-revision-hash},{.status.conditions[?(@.type=="Ready")].status},{.metadata.deletionTimestamp}{"\n"}{end}')
	current=0 unready= outdated= refusal=
	while IFS=, read -r pod uid hash ready deleted; do
		if [ -z "$pod" ]; then
			continue
		elif [ -n "$deleted" ]; then
			unready="$unready $pod"
		elif [ "$hash" != "$members" ] && [ "$hash" != "$backup" ]; then
			outdated="$outdated $pod"
			if [ -z "$refusal" ] || [ "$ready" != True ]; then # the budget may still allow a pod that is not ready
				refusal=$(evict "$pod" "$uid" "$@") && echo "replacing $pod"
			fi
			case $refusal in *Forbidden*) echo "$refusal" >&2 && exit 1 ;; esac
			[ "$ready" = True ] || unready="$unready $pod"
		elif [ "$ready" != True ]; then
			unready="$unready $pod"
		elif [ "$hash" = "$members" ]; then
			current=$((current + 1))
		fi
	done <<END
$pods
END
	state="$current of $wanted members are ready and up to date${unready:+; not ready:$unready}${outdated:+; outdated:$outdated}"
	[ "$state" = "$shown" ] || echo "$state"
	[ "$current" -lt "$wanted" ] || [ -n "$unready$outdated" ] || exit 0
	shown=$state
	sleep 2
done
