//go:build long

package kubernetes

import (
	"context"
	"fmt"
	"os"
	"sync"
	"testing"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes/retry"
)

type claim struct {
	Metadata metadata
	Spec     struct{ VolumeName string }
}

func (c claim) dir() string { return nodeDir + "/volumes/" + c.Metadata.UID }

// provideVolumes stands in for a provisioner. Each claim gets a directory of the node, unless the test holds it back.
func (p *controlPlane) provideVolumes(t *testing.T) {
	var providing sync.WaitGroup
	t.Cleanup(providing.Wait)
	providing.Go(func() {
		for retry.Sleep(t.Context(), pollEvery) {
			var claims struct{ Items []claim }
			_ = p.call(t.Context(), "GET", "/api/v1/persistentvolumeclaims", "", &claims) // the next round repeats both calls
			for _, c := range claims.Items {
				if _, isHeld := p.held.Load(c.Metadata.Namespace + "/" + c.Metadata.Name); !isHeld && c.Spec.VolumeName == "" {
					_ = p.provide(t.Context(), c)
				}
			}
		}
	})
}

// provide makes a volume that is like a new ext4: it belongs to root, and has lost+found.
func (p *controlPlane) provide(ctx context.Context, c claim) error {
	if err := os.MkdirAll(c.dir()+"/lost+found", 0o700); err != nil {
		return err
	}

	const volume = `{"metadata": {"name": %[1]q}, "spec": {
		"claimRef": {"uid": %[1]q, "namespace": %[2]q, "name": %[3]q},
		"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "20Gi"}, "local": {"path": %[4]q},
		"nodeAffinity": {"required": {"nodeSelectorTerms": [
			{"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": ["node"]}]}]}}}}`
	body := fmt.Sprintf(volume, c.Metadata.UID, c.Metadata.Namespace, c.Metadata.Name, c.dir())
	return p.call(ctx, "POST", "/api/v1/persistentvolumes", body, nil)
}

// volume returns the directory with the data of a member.
func (r *release) volume(pod string) string {
	r.t.Helper()
	var c claim
	testenv.Must(r.t, r.call(r.t.Context(), "GET", r.resource("persistentvolumeclaims", "data-"+pod), "", &c))
	return c.dir()
}

// detachedSuffix is in the name of a volume's directory between detachVolume and attach.
const detachedSuffix = ".detached"

// detachVolume keeps the next pod of a member from starting until attach is called. The present pod keeps its volume.
func (r *release) detachVolume(pod string) (attach func()) {
	r.t.Helper()
	dir := r.volume(pod)
	testenv.Must(r.t, os.Rename(dir, dir+detachedSuffix))
	return sync.OnceFunc(func() { testenv.Must(r.t, os.Rename(dir+detachedSuffix, dir)) })
}

// replace deletes a pod. It calls change with the directory of its volume before the next pod starts.
func (r *release) replace(pod string, change func(volume string)) {
	r.t.Helper()
	defer r.detachVolume(pod)()
	r.delete("pod " + pod)
	change(r.volume(pod) + detachedSuffix)
}
