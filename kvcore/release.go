package kvcore

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/coordd/coordd/kvcore/backend"
)

// Release is a minor release of etcd, such as "3.6".
type Release string

// The releases of etcd whose stores this package reads, and which read its stores.
const (
	Etcd35 Release = "3.5"
	Etcd36 Release = "3.6"
	Etcd37 Release = "3.7"
)

// ParseRelease returns the release that a version belongs to: 3.6 for "3.6" and "3.6.8".
func ParseRelease(version string) (Release, error) {
	for _, r := range []Release{Etcd35, Etcd36, Etcd37} {
		if version == string(r) {
			return r, nil
		}
		patch, ok := strings.CutPrefix(version, string(r)+".")
		if _, err := strconv.ParseUint(patch, 10, 32); ok && err == nil {
			return r, nil
		}
	}
	return "", fmt.Errorf("kvcore: %q is no release of etcd from 3.5 to 3.7", version)
}

// StorageVersion is the etcd release whose file layout the backend has. etcd's tools look
// for it under these keys, in a store and in a snapshot.
const (
	StorageVersion = string(localRelease) + ".0"
	localRelease   = Etcd37
)

var (
	storageVersionKey = []byte("storageVersion")
	clusterVersionKey = []byte("clusterVersion")
)

// versions returns the changes after which members of a release start on a store: they refuse
// newer versions. The layout is the same in all releases, except that 3.5 has no storage version.
// If 3.5 kept one, a later upgrade of etcd would trust it.
func (r Release) versions() []backend.Change {
	cluster, storage := []byte(r+".0"), []byte(r+".0")
	if r == Etcd35 {
		storage = nil
	}
	return []backend.Change{
		{Bucket: backend.Meta, Key: storageVersionKey, Value: storage},
		{Bucket: backend.Cluster, Key: clusterVersionKey, Value: cluster},
	}
}

// loadVersions finds the versions that are missing or different in the backend.
func loadVersions(st *loaded, r *backend.Reader) error {
	isStored := func(v backend.Change) bool { return bytes.Equal(r.Get(v.Bucket, v.Key), v.Value) }
	st.outdated = slices.DeleteFunc(localRelease.versions(), isStored)
	return nil
}

// ReleaseOf returns the etcd release that a cluster had when it wrote the backend, or "" if
// the backend does not say it.
func ReleaseOf(b backend.Backend) Release {
	r := b.Reader()
	if r == nil {
		return ""
	}
	defer r.Release()
	release, _ := ParseRelease(string(r.Get(backend.Cluster, clusterVersionKey))) // a new cluster has 3.0.0 for a moment
	return release
}

// MarkRelease makes a store one that members of an etcd release start on. It removes the retention, which etcd would keep
// unseen until the store returns to coordd.
func MarkRelease(b backend.Backend, r Release) error {
	batch := b.Begin(0, 0).Add(r.versions()...)
	batch.Delete(backend.Cluster, retentionKey)
	batch.Delete(backend.Meta, agesKey)
	return b.Commit(batch)
}
