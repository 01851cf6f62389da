#!/bin/sh
# licenses.sh texts PROGRAM...: the licences of Go and of all modules in the programs. They require that we pass them on.
# licenses.sh spdx VERSION COMMIT TIME PROGRAM...: the same modules as an SPDX document.
set -eu
export LC_ALL=C

# modules PROGRAM...: a line for each module, with its path, version and directory.
modules() {
	about=$(go version -m "$@")
	echo "stdlib $(printf '%s\n' "$about" | sed -n '1s/.*: go/v/p') $(go env GOROOT)"
	go -C "$(dirname "$0")" list -m -f '{{.Path}} {{.Version}} {{.Dir}}' \
		$(printf '%s\n' "$about" | awk '$1 == "dep" { print $2 }' | sort -u)
}

# texts DIRECTORY: the licences and notices of a module.
texts() {
	find "$1/" -maxdepth 1 -type f \( -iname 'licen[sc]e*' -o -iname 'copying*' -o -iname 'notice*' \) | sort |
		while read -r file; do cat "$file"; done
}

# identify: the SPDX names of the licences on standard input. It knows only those that go with Apache-2.0.
identify() {
	tr -s '[:space:]' ' ' | awk '
	function found(name) { names = names (names ? " AND " : "") name }
	/Apache License,? Version 2\.0/ { found("Apache-2.0") }
	/Redistribution and use in source and binary forms/ { found(/endorse or promote/ ? "BSD-3-Clause" : "BSD-2-Clause") }
	/Permission to use, copy, modify, and(\/or)? distribute this software for any purpose/ { found("ISC") }
	/Permission is hereby granted, free of charge/ { found("MIT") }
	END { print names; exit !names }'
}

# package ID NAME VERSION LICENSE
package() {
	printf '\nPackageName: %s\nSPDXID: SPDXRef-%s\nPackageVersion: %s\n' "$2" "$1" "$3"
	printf 'PackageDownloadLocation: NOASSERTION\nFilesAnalyzed: false\nPackageLicenseDeclared: %s\n' "$4"
	printf 'ExternalRef: PACKAGE-MANAGER purl pkg:golang/%s@%s\n' "$2" "$3"
}

case ${1-} in
texts)
	shift
	list=$(modules "$@")
	printf '%s\n' "$list" | while read -r path version directory; do
		printf '======== %s %s\n\n%s\n\n' "$path" "$version" "$(texts "$directory")"
	done
	;;
spdx)
	release=$2 commit=$3 created=$4
	shift 4
	list=$(modules "$@")
	cat <<-END
		SPDXVersion: SPDX-2.3
		DataLicense: CC0-1.0
		SPDXID: SPDXRef-DOCUMENT
		DocumentName: coordd-$release
		DocumentNamespace: https://spdx.org/spdxdocs/coordd-$release-$commit
		Creator: Organization: coordd
		Created: $created
	END
	package coordd github.com/coordd/coordd "$release" Apache-2.0
	echo 'Relationship: SPDXRef-DOCUMENT DESCRIBES SPDXRef-coordd'
	printf '%s\n' "$list" | while read -r path version directory; do
		license=$(texts "$directory" | identify) || {
			echo "The licence of $path is unknown. Read it in $directory. If it goes with Apache-2.0, add it to $0." >&2
			exit 1
		}
		id=$(printf %s "$path" | tr -c 'A-Za-z0-9.' -)
		package "$id" "$path" "$version" "$license"
		echo "Relationship: SPDXRef-coordd DEPENDS_ON SPDXRef-$id"
	done
	;;
*)
	sed -n 's/^# \(licenses.sh\)/\1/p' "$0" >&2
	exit 2
	;;
esac
