//go:build long

package kubernetes

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes/retry"
)

const (
	// restartDelay is the kubelet's pause before it starts a failed container again.
	restartDelay = 10 * time.Second
	// missingTag is that of an image that the node cannot pull.
	missingTag = "missing"
)

// podSpec has the fields of a pod that the node obeys.
type podSpec struct {
	ServiceAccountName, RestartPolicy string
	TerminationGracePeriodSeconds     int
	SecurityContext                   struct{ FSGroup int }
	Containers                        []containerSpec
	Volumes                           []struct {
		Name                  string
		Secret                *struct{ SecretName string }
		PersistentVolumeClaim *struct{ ClaimName string }
		Projected             *struct{} // the service account
	}
}

type containerSpec struct {
	Image         string
	Command, Args []string
	Env           []struct {
		Name, Value string
		ValueFrom   struct{ FieldRef struct{ FieldPath string } }
	}
	Ports []struct {
		Name          string
		ContainerPort int
	}
	VolumeMounts                                []struct{ Name, MountPath string }
	StartupProbe, LivenessProbe, ReadinessProbe *probe
}

type probe struct {
	HTTPGet                                         struct{ Path, Port string }
	PeriodSeconds, TimeoutSeconds, FailureThreshold int
}

// node does the work of the scheduler and the kubelet for one namespace. The test fails if a container fails, must be killed,
// or fails its startup or liveness probe.
type node struct {
	*controlPlane
	t         *testing.T
	namespace string
	held      sync.Map // names of pods that must not start yet
	running   sync.Map // *pod by name
	attached  sync.Map // *pod by the name of a claim that it has
}

// pod is a pod of one container on the node.
type pod struct {
	*node
	Metadata metadata
	Spec     podSpec

	container *container
	started   atomic.Bool // it has passed its startup probe
	ready     atomic.Bool
}

func startNode(t *testing.T, p *controlPlane, namespace string) *node {
	n := &node{controlPlane: p, t: t, namespace: namespace}
	testenv.Must(t, p.call(t.Context(), "POST", "/api/v1/nodes", fmt.Sprintf(`{"metadata": {"name": %q}}`, namespace), nil))
	var pods sync.WaitGroup
	t.Cleanup(func() { pods.Wait(); p.showLogs(t, namespace+"-*") })
	stops := map[string]context.CancelFunc{} // by UID
	watch(t, p, n.path("pods"), func(seen *pod, deleted bool) {
		uid := seen.Metadata.UID
		if stops[uid] == nil {
			ctx, stop := context.WithCancel(t.Context()) //nolint:gosec // stops keeps it until the pod is deleted
			seen.node, stops[uid] = n, stop
			pods.Go(func() {
				if err := seen.live(ctx); err != nil && t.Context().Err() == nil {
					t.Errorf("pod %s: %v", seen.Metadata.Name, err)
				}
			})
		}
		if deleted || seen.Metadata.DeletionTimestamp != nil {
			stops[uid]()
		}
	})
	return n
}

func (n *node) path(parts ...string) string {
	return "/api/v1/namespaces/" + n.namespace + "/" + strings.Join(parts, "/")
}

// volume returns the directory of a claim. The directory is away while a pod has it.
func (n *node) volume(ctx context.Context, claim string) (string, error) {
	var c struct{ Metadata metadata }
	err := n.call(ctx, "GET", n.path("persistentvolumeclaims", claim), "", &c)
	if err == nil && c.Metadata.DeletionTimestamp != nil {
		err = errors.New("the claim is being deleted")
	}
	return filepath.Join(n.dir, "volume-"+c.Metadata.UID), err
}

// secret returns the data of a Secret.
func (n *node) secret(ctx context.Context, name string) (map[string][]byte, error) {
	var s struct{ Data map[string][]byte }
	err := n.call(ctx, "GET", n.path("secrets", name), "", &s)
	return s.Data, err
}

// live runs the pod. ctx ends when the pod is deleted.
func (p *pod) live(ctx context.Context) (err error) {
	name := p.Metadata.Name
	// The pod may be gone already, if it was never bound or has ended.
	defer func() {
		_ = p.call(p.t.Context(), "DELETE", p.path("pods", name),
			fmt.Sprintf(`{"gracePeriodSeconds": 0, "preconditions": {"uid": %q}}`, p.Metadata.UID), nil)
	}()
	defer p.attached.Range(func(claim, _ any) bool { p.attached.CompareAndDelete(claim, p); return true })
	for p.bind(ctx) != nil {
		if !retry.Sleep(ctx, pollEvery) {
			return nil
		}
	}
	resolver := fmt.Sprintf("search %s.svc%s svc%[2]s %s\noptions ndots:5\n", p.namespace, domain, domain[1:])
	if p.container, err = p.newContainer(p.namespace+"-"+name, resolver); err != nil {
		return err
	}
	if err = p.mountVolumes(p.t.Context()); err == nil {
		err = p.runContainer(ctx)
	}
	err = errors.Join(err, p.container.remove())
	if err == nil && ctx.Err() == nil {
		err = p.report(p.t.Context(), "Succeeded", false)
		<-ctx.Done()
	}
	return err
}

// bind assigns the pod to the node, if all its volumes are there.
func (p *pod) bind(ctx context.Context) (err error) {
	if _, held := p.held.Load(p.Metadata.Name); held {
		return errors.New("the test holds it back")
	}
	if strings.HasSuffix(p.Spec.Containers[0].Image, ":"+missingTag) {
		return errors.New("there is no such image")
	}
	for _, v := range p.Spec.Volumes {
		switch {
		case v.Secret != nil:
			_, err = p.secret(ctx, v.Secret.SecretName)
		case v.PersistentVolumeClaim != nil:
			if owner, _ := p.attached.LoadOrStore(v.PersistentVolumeClaim.ClaimName, p); owner != p {
				return errors.New("another pod has its volume")
			}
			_, err = p.volume(ctx, v.PersistentVolumeClaim.ClaimName)
		}
		if err != nil {
			return err
		}
	}
	return p.call(ctx, "POST", p.path("pods", p.Metadata.Name, "binding"),
		fmt.Sprintf(`{"metadata": {"name": %q, "uid": %q}, "target": {"name": %q}}`, p.Metadata.Name, p.Metadata.UID, p.namespace), nil)
}

func (p *pod) mountVolumes(ctx context.Context) (err error) {
	paths := map[string]string{}
	for _, m := range p.Spec.Containers[0].VolumeMounts {
		paths[m.Name] = m.MountPath
	}
	for _, v := range p.Spec.Volumes {
		var files map[string][]byte
		switch {
		case v.Secret != nil:
			files, err = p.secret(ctx, v.Secret.SecretName)
		case v.Projected != nil:
			files, err = p.serviceAccount(ctx)
		case v.PersistentVolumeClaim != nil:
			err = p.mountClaim(ctx, v.PersistentVolumeClaim.ClaimName, paths[v.Name])
		default:
			err = errors.New("the node does not know its kind")
		}
		for name, content := range files {
			err = errors.Join(err, p.container.write(paths[v.Name]+"/"+name, content))
		}
		if err != nil {
			return fmt.Errorf("volume %s: %w", v.Name, err)
		}
	}
	return nil
}

// mountClaim mounts a volume. A new one is like a new ext4: it belongs to root, and has lost+found.
func (p *pod) mountClaim(ctx context.Context, claim, path string) error {
	dir, err := p.volume(ctx, claim)
	if err != nil {
		return err
	}
	return errors.Join(os.MkdirAll(dir+"/lost+found", 0o700), os.Chown(dir, 0, p.Spec.SecurityContext.FSGroup),
		os.Chmod(dir, 0o775|os.ModeSetgid), p.container.mount(dir, path))
}

func (p *pod) serviceAccount(ctx context.Context) (map[string][]byte, error) {
	var token struct{ Status struct{ Token string } }
	if err := p.call(ctx, "POST", p.path("serviceaccounts", p.Spec.ServiceAccountName, "token"), `{"spec": {}}`, &token); err != nil {
		return nil, err
	}
	ca, err := os.ReadFile(p.dir + "/ca.crt")
	return map[string][]byte{"token": []byte(token.Status.Token), "namespace": []byte(p.namespace), "ca.crt": ca}, err
}

// commandLine returns the command and the environment of the container, with each $(NAME) replaced.
func (p *pod) commandLine() (argv, env []string) {
	spec := p.Spec.Containers[0]
	fields := map[string]string{"metadata.name": p.Metadata.Name, "metadata.namespace": p.namespace, "metadata.uid": p.Metadata.UID}
	pairs := []string{"$(KUBERNETES_SERVICE_HOST)", p.control.Address, "$(KUBERNETES_SERVICE_PORT)", "443"}
	for _, e := range spec.Env {
		value := strings.NewReplacer(pairs...).Replace(e.Value) + fields[e.ValueFrom.FieldRef.FieldPath]
		pairs, env = append(pairs, "$("+e.Name+")", value), append(env, e.Name+"="+value)
	}
	for _, word := range slices.Concat(spec.Command, spec.Args) {
		argv = append(argv, strings.NewReplacer(pairs...).Replace(word))
	}
	return argv, env
}

func (p *pod) runContainer(ctx context.Context) error {
	var argv []string
	argv, p.container.env = p.commandLine()
	p.running.Store(p.Metadata.Name, p)
	defer p.running.CompareAndDelete(p.Metadata.Name, p)
	probing, stop := context.WithCancel(ctx)
	var probes sync.WaitGroup
	defer probes.Wait()
	defer stop()
	probes.Go(func() { p.runProbes(probing) })
	grace := time.Duration(p.Spec.TerminationGracePeriodSeconds) * time.Second
	err := p.container.run(ctx, grace, argv)
	if err != nil && p.Spec.ServiceAccountName != "default" && retry.Sleep(ctx, restartDelay) { // a new Role takes effect late
		err = p.container.run(ctx, grace, argv)
	}
	if err == nil && ctx.Err() == nil && p.Spec.RestartPolicy == "Always" {
		return errors.New("its container has ended")
	}
	return err
}

// runProbes publishes the address of the pod, and whether it is ready.
func (p *pod) runProbes(ctx context.Context) {
	spec := p.Spec.Containers[0]
	mustPass := func(kind string, passes bool) bool {
		if !passes {
			p.t.Errorf("pod %s fails its %s probe", p.Metadata.Name, kind)
		}
		return passes
	}
	_ = p.report(ctx, "Running", false) // the pod may be gone
	p.repeat(ctx, spec.StartupProbe, func(passes bool) bool { p.started.Store(mustPass("startup", passes)); return false })
	var liveness sync.WaitGroup
	defer liveness.Wait()
	liveness.Go(func() {
		p.repeat(ctx, spec.LivenessProbe, func(passes bool) bool { return mustPass("liveness", passes) })
	})
	if spec.ReadinessProbe == nil {
		_ = p.report(ctx, "Running", true) // the pod may be gone
	}
	p.repeat(ctx, spec.ReadinessProbe, func(passes bool) bool {
		if passes != p.ready.Load() && p.report(ctx, "Running", passes) == nil {
			p.ready.Store(passes)
		}
		return true
	})
}

// repeat runs a probe, if there is one. It reports each success, and failures from the threshold on, while result returns true.
func (p *pod) repeat(ctx context.Context, pr *probe, result func(passes bool) bool) {
	if pr == nil {
		return
	}
	url := ""
	for _, port := range p.Spec.Containers[0].Ports {
		if port.Name == pr.HTTPGet.Port {
			url = fmt.Sprintf("http://%s:%d%s", p.container.host.Address, port.ContainerPort, pr.HTTPGet.Path)
		}
	}
	client := &http.Client{Timeout: time.Duration(pr.TimeoutSeconds) * time.Second, Transport: &http.Transport{DialContext: p.dial, DisableKeepAlives: true}}
	for failures := 0; ; retry.Sleep(ctx, time.Duration(pr.PeriodSeconds)*time.Second) {
		failures++
		request, _ := http.NewRequestWithContext(ctx, "GET", url, nil)
		if response, err := client.Do(request); err == nil {
			response.Body.Close()
			if response.StatusCode == http.StatusOK {
				failures = 0
			}
		}
		if ctx.Err() != nil || (failures == 0 || failures >= pr.FailureThreshold) && !result(failures == 0) {
			return
		}
	}
}

func (p *pod) report(ctx context.Context, phase string, ready bool) error {
	return p.call(ctx, "PATCH", p.path("pods", p.Metadata.Name, "status"), fmt.Sprintf(
		`{"status": {"phase": %q, "podIP": %q, "podIPs": [{"ip": %[2]q}], "conditions": [{"type": "Ready", "status": %q, "lastTransitionTime": %q}]}}`,
		phase, p.container.host.Address, map[bool]string{true: "True", false: "False"}[ready], time.Now().UTC().Format(time.RFC3339)), nil)
}
