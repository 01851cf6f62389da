//go:build long

package kubernetes

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes/retry"
)

// release is deploy/kubernetes in a namespace of its own, which allows only restricted pods.
type release struct {
	*controlPlane
	t         *testing.T
	namespace string
	home      string // the working directory of commands, with a link to deploy
}

func newRelease(t *testing.T, p *controlPlane, namespace string) *release {
	testenv.Must(t, p.call(t.Context(), "POST", "/api/v1/namespaces", fmt.Sprintf(`{"metadata": {"name": %q, "labels": {
		"pod-security.kubernetes.io/enforce": "restricted", "pod-security.kubernetes.io/warn": "restricted"}}}`, namespace), nil))
	t.Cleanup(func() { showLogs(t, "/var/log/pods/"+namespace+"_*/*/*.log") })

	r := &release{controlPlane: p, t: t, namespace: namespace, home: t.TempDir()}
	deploy, err := filepath.Abs("../../deploy")
	testenv.Must(t, err)
	testenv.Must(t, os.Symlink(deploy, r.home+"/deploy"))
	config := strings.NewReplacer(`"user": "test"`, `"user": "test", "namespace": "`+namespace+`"`, "ca.crt", nodeDir+"/ca.crt")
	harness.WriteFile(t, r.home+"/kubeconfig", []byte(config.Replace(kubeconfig)))
	return r
}

// command prepares a program as an operator runs it, whose kubectl uses this namespace.
func (r *release) command(ctx context.Context, argv ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "env", argv...)
	cmd.Dir = r.home
	cmd.Env = []string{"PATH=" + r.path, "HOME=" + nodeDir, "KUBECONFIG=" + r.home + "/kubeconfig"}
	cmd.WaitDelay = time.Second
	return cmd
}

// shell runs commands up to the first failure, and returns their standard output.
func (r *release) shell(script string) (string, error) {
	cmd := r.command(harness.WithTimeout(r.t, 2*waitTimeout), "bash", "-eo", "pipefail", "-c", script)
	return collect(cmd, cmd.Start)
}

// follow is shell for commands that must succeed.
func (r *release) follow(script string) string {
	r.t.Helper()
	r.t.Log(script)
	out, err := r.shell(script)
	if err != nil {
		r.t.Fatalf("%v\n%s", err, out)
	}
	return out
}

// kubectl runs kubectl with the words of a line. A warning is an error.
func (r *release) kubectl(line string) (string, error) {
	cmd := r.command(harness.WithTimeout(r.t, waitTimeout), strings.Fields("kubectl --warnings-as-errors "+line)...)
	return collect(cmd, cmd.Start)
}

// run is kubectl for a line that must succeed.
func (r *release) run(line string) string {
	r.t.Helper()
	r.t.Log("kubectl", line)
	out, err := r.kubectl(line)
	testenv.Must(r.t, err)
	return out
}

// resource returns the path of an object of the core API in this namespace.
func (r *release) resource(parts ...string) string {
	return "/api/v1/namespaces/" + r.namespace + "/" + strings.Join(parts, "/")
}

// secret returns the data of a Secret.
func (r *release) secret(name string) map[string][]byte {
	r.t.Helper()
	var s struct{ Data map[string][]byte }
	testenv.Must(r.t, r.call(r.t.Context(), "GET", r.resource("secrets", name), "", &s))
	return s.Data
}

// delete deletes objects that return with the same name, and waits until the old ones are gone. kubectl's own wait may take
// the new ones for them, and never end.
func (r *release) delete(objects string) {
	r.t.Helper()
	get := "get " + objects + " --ignore-not-found --output=jsonpath={..metadata.uid}"
	old := strings.Fields(r.run(get))
	if len(old) == 0 {
		r.t.Fatal("there is nothing to delete")
	}
	r.run("delete --wait=false " + objects)
	await(r.t, objects+" are gone", func() error {
		now, err := r.kubectl(get)
		if slices.ContainsFunc(old, func(uid string) bool { return strings.Contains(now, uid) }) {
			return errors.New("one is still there")
		}
		return err
	})
}

func (r *release) apply() { r.t.Helper(); r.run("apply --validate=strict -k deploy/kubernetes") }

// coordctl repeats kubectl exec POD -- coordctl until it succeeds.
func (r *release) coordctl(pod, line string) (out string) {
	r.t.Helper()
	await(r.t, "coordctl succeeds in "+pod, func() (err error) {
		out, err = r.kubectl("exec " + pod + " -- coordctl " + line)
		if err != nil && strings.Contains(err.Error(), "already exists") { // an attempt that timed out has created it
			return nil
		}
		return err
	})
	return out
}

// awaitReady waits until the StatefulSet has so many pods, all of them ready and up to date.
func (r *release) awaitReady(replicas int) {
	r.t.Helper()
	await(r.t, fmt.Sprint(replicas, " pods are ready"), func() error {
		var set struct {
			Metadata struct{ Generation int }
			Status   struct{ ObservedGeneration, Replicas, ReadyReplicas, UpdatedReplicas int }
		}
		err := r.call(r.t.Context(), "GET", "/apis/apps/v1/namespaces/"+r.namespace+"/statefulsets/coordd", "", &set)
		if s := set.Status; s.ObservedGeneration != set.Metadata.Generation || s.Replicas != replicas || s.ReadyReplicas != replicas || s.UpdatedReplicas != replicas {
			return errors.Join(err, fmt.Errorf("the status is %+v", s))
		}
		for i := range replicas { // the status may not know yet of a deleted pod
			p := r.pod(fmt.Sprint("coordd-", i))
			if !p.container().Ready || p.Metadata.DeletionTimestamp != nil {
				return fmt.Errorf("coordd-%d is not ready", i)
			}
			if p.container().RestartCount > 0 {
				r.t.Errorf("the container of coordd-%d has failed", i)
			}
		}
		return nil
	})
}

var voterLine = regexp.MustCompile(`(?m)^(\w+), started, ([\w-]+), .*, false$`)

// votersIn returns the IDs of the voters by name, from the output of coordctl member list.
func votersIn(list string) map[string]string {
	ids := map[string]string{}
	for _, m := range voterLine.FindAllStringSubmatch(list, -1) {
		ids[m[2]] = m[1]
	}
	return ids
}

// voters returns the IDs of the voters by name. It fails unless they are the first three pods.
func (r *release) voters() map[string]string {
	r.t.Helper()
	list := r.coordctl("coordd-0", "member list")
	ids := votersIn(list)
	if len(ids) != 3 || ids["coordd-0"] == "" || ids["coordd-1"] == "" || ids["coordd-2"] == "" {
		r.t.Fatalf("the first three pods should vote, but the members are\n%s", list)
	}
	return ids
}

// awaitBackup waits until the backup reaches the revision of a key.
func (r *release) awaitBackup(key string) {
	r.t.Helper()
	var read struct {
		KVs [1]struct {
			Revision int64 `json:"mod_revision"`
		}
	}
	testenv.Must(r.t, json.Unmarshal([]byte(r.coordctl("coordd-0", "get -w json "+key)), &read))
	await(r.t, "the backup has "+key, func() error {
		var backup struct {
			Ranges []struct {
				LastRevision int64 `json:"last_revision"`
			}
		}
		list := r.coordctl("coordd-backup-0", "backup list -w json /backup/coordd")
		testenv.Must(r.t, json.Unmarshal([]byte(list), &backup))
		if n := len(backup.Ranges); n == 0 || backup.Ranges[n-1].LastRevision < read.KVs[0].Revision {
			return fmt.Errorf("it has %s, but not revision %d", list, read.KVs[0].Revision)
		}
		return nil
	})
}

// clientTLS returns the configuration of a client that has the certificate of a Secret, and trusts the CA of another.
func (r *release) clientTLS(own, trusted string) *tls.Config {
	r.t.Helper()
	files := r.secret(own)
	pair, err := tls.X509KeyPair(files["tls.crt"], files["tls.key"])
	testenv.Must(r.t, err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(r.secret(trusted)["ca.crt"])
	return &tls.Config{RootCAs: roots, GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &pair, nil }}
}

// load is an application that writes keys through the Service, until the test ends.
type load struct {
	mu           sync.Mutex
	clusterOf    map[string]uint64 // the ID of the cluster that has acknowledged a key
	acknowledged []string
}

func (r *release) startLoad() *load {
	service := "coordd." + r.namespace + ".svc" + domain
	client, err := clientv3.New(clientv3.Config{
		Endpoints: []string{"https://" + service + ":2379"}, TLS: r.clientTLS("coordd-client", "coordd-client"),
		DialKeepAliveTime: 10 * time.Second, DialKeepAliveTimeout: 3 * time.Second, Logger: zap.NewNop(),
		DialOptions: []grpc.DialOption{grpc.WithConnectParams(grpc.ConnectParams{
			Backoff: backoff.Config{BaseDelay: pollEvery, MaxDelay: pollEvery}, MinConnectTimeout: 5 * time.Second,
		})},
	})
	testenv.Must(r.t, err)
	l := &load{clusterOf: map[string]uint64{}}
	var writing sync.WaitGroup
	r.t.Cleanup(func() { writing.Wait(); client.Close() })
	writing.Go(func() {
		for i := 0; retry.Sleep(r.t.Context(), pollEvery/5); i++ {
			key := fmt.Sprint("load/", i)
			if resp, err := client.Put(r.t.Context(), key, ""); err == nil {
				l.mu.Lock()
				l.acknowledged = append(l.acknowledged, key)
				l.clusterOf[key] = resp.Header.ClusterId
				l.mu.Unlock()
			}
		}
	})
	return l
}

// awaitWrite waits for a further write, and returns the keys of all.
func (l *load) awaitWrite(t *testing.T) (keys []string) {
	t.Helper()
	known := func() []string {
		l.mu.Lock()
		defer l.mu.Unlock()
		return slices.Clone(l.acknowledged)
	}
	before := len(known())
	await(t, "the application writes", func() error {
		keys = known()
		if len(keys) == before {
			return errors.New("no write is acknowledged")
		}
		return nil
	})
	return keys
}

// writtenWith returns all keys that were acknowledged by the same cluster as one key.
func (l *load) writtenWith(key string) []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(l.acknowledged), func(other string) bool { return l.clusterOf[other] != l.clusterOf[key] })
}

// works checks that so many pods become ready, that the application can write, and that each pod has all that it wrote.
func (r *release) works(l *load, replicas int) {
	r.t.Helper()
	r.awaitReady(replicas)
	r.have(l.awaitWrite(r.t), replicas)
}

// have checks that each pod has the keys.
func (r *release) have(keys []string, replicas int) {
	r.t.Helper()
	for i := range replicas {
		has := strings.Fields(r.coordctl(fmt.Sprint("coordd-", i), "get --prefix load/ --keys-only"))
		if at := slices.IndexFunc(keys, func(key string) bool { return !slices.Contains(has, key) }); at >= 0 {
			r.t.Fatalf("coordd-%d lacks the acknowledged key %s", i, keys[at])
		}
	}
}
