#!/bin/sh
# image.sh PROGRAMS VERSION: the image coordd:VERSION and coordd:latest, from the Linux programs in the directory PROGRAMS.
# ENGINE is podman, buildah or docker, with its global flags. The default is the first one that is installed.
set -eu
umask 022
programs=$1 version=$2
deploy=$(dirname "$0")

engine=${ENGINE:-$(command -v podman || command -v buildah || command -v docker)} || {
	echo 'Install podman, buildah or docker to build the image.' >&2
	exit 1
}
case ${engine%% *} in
*docker) flags= ;;
*) flags="--format docker --layers=false --identity-label=false ${SOURCE_DATE_EPOCH:+--timestamp $SOURCE_DATE_EPOCH}" ;; # OCI's format has no health check
esac
architecture=$(go version -m "$programs/coordd" | sed -n 's/.*GOARCH=//p')

context=$(mktemp -d)
trap 'rm -rf "$context"' EXIT
bin=$context/root/usr/local/bin doc=$context/root/usr/local/share/doc/coordd
mkdir -p "$bin" "$doc" "$context/data"
mkdir -m 1777 "$context/root/tmp"
install -m 755 "$programs/coordd" "$programs/coordctl" "$bin"
ln -s coordd "$bin/etcd"
ln -s coordctl "$bin/etcdctl"
ln -s coordctl "$bin/etcdutl"
install -m 644 "$deploy/../LICENSE" "$doc"
"$deploy/licenses.sh" texts "$programs/coordd" "$programs/coordctl" > "$doc/THIRD-PARTY"
cp "$deploy/Containerfile" "$context"

$engine build $flags --platform "linux/$architecture" --build-arg "VERSION=$version" \
	--tag "coordd:$version" --tag coordd:latest --file "$context/Containerfile" "$context"
