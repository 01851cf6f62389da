#!/bin/sh
# libraries.sh VERSION DIRECTORY: the wheel of recipes/python and the npm package of recipes/node. See make libraries.
set -eu
version=${1#v}
python=/usr/bin/python3 # Debian's flit needs Debian's Python
$python -c 'import flit_core' 2>/dev/null || python=python3
$python -c 'import flit_core' 2>/dev/null || {
	echo 'The wheel needs flit. On Debian: apt-get install flit' >&2
	exit 1
}
# Python knows only some kinds of pre-releases.
python_version=$(echo "$version" | sed -E '/-(alpha|beta|rc)\.?[0-9]*$/!s/-/.dev0+/')

export SOURCE_DATE_EPOCH="${SOURCE_DATE_EPOCH:-315532800}" # 1980, the first year of zip files
umask 022
mkdir -p "$2"
out=$(realpath "$2")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
trap 'exit 1' INT TERM
cd "$(dirname "$0")/.."

mkdir "$work/python" "$work/node"
cp -R LICENSE recipes/python/README.md recipes/python/coordd "$work/python"
sed "s/^version = .*/version = \"$python_version\"/" recipes/python/pyproject.toml > "$work/python/pyproject.toml"
cp LICENSE recipes/node/README.md "$work/node"
sed "s/\"version\": \".*\"/\"version\": \"$version\"/" recipes/node/package.json > "$work/node/package.json"
recipes/node/node_modules/.bin/tsc --project recipes/node --outDir "$work/node/dist"
chmod -R u+w,go=rX "$work"/*

(cd "$work/python" && $python -m flit_core.wheel --outdir "$out" >/dev/null)
(cd "$work/node" && npm pack --ignore-scripts --silent --pack-destination "$out" >/dev/null)
