// Package release tests what users download: the files of make release, and the container image.
//
//	make test-release
//
// The release is that of the last commit, so commit a change before you test it.
package release
