//go:build long

package machines_test

import (
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/coordd/coordd/e2e/internal/doccode"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/internal/machines"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes/fence"
	"github.com/coordd/coordd/recipes/fence/fencefile"
)

const (
	rcloneSettings = "/etc/coordd/rclone.conf"
	rclone         = "rclone --config " + rcloneSettings + " "

	// The members' key may do all that the guide asks for. SeaweedFS counts a deletion as a write.
	bucketUsers = `{"identities": [
		{"name": "owner", "credentials": [{"accessKey": "owner", "secretKey": "owner"}], "actions": ["Admin"]},
		{"name": "member", "credentials": [{"accessKey": "YOUR-KEY-ID", "secretKey": "YOUR-KEY"}], "actions": ["List", "Read", "Write"]}
	]}`
)

// objectStore is SeaweedFS on loopback, behind a proxy that the machines reach.
type objectStore struct {
	url       string
	stalls    atomic.Bool // the proxy passes only the first bytes of an upload
	hasStall  atomic.Bool
	deletions atomic.Int32
}

func startObjectStore(t *testing.T) *objectStore {
	weed, err := filepath.Abs("../../bin/seaweedfs/bin/weed")
	testenv.Must(t, err)
	testenv.NeedProgram(t, weed)

	dir := t.TempDir()
	testenv.Must(t, os.WriteFile(filepath.Join(dir, "users.json"), []byte(bucketUsers), 0o600))
	server := exec.CommandContext(t.Context(), weed, "server", "-dir=.", "-ip=127.0.0.1", "-master.volumeSizeLimitMB=16",
		"-volume.max=32", "-volume.minFreeSpace=0", "-s3", "-s3.config=users.json", "-s3.port=8333")
	server.Dir = dir
	testenv.Must(t, server.Start())
	t.Cleanup(func() { _ = server.Wait() }) // the end of the test has killed it

	s := &objectStore{}
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: "127.0.0.1:8333"})
	front := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodDelete {
			s.deletions.Add(1)
		}
		if r.Method == http.MethodPut && s.stalls.Load() {
			r.Body = &stalledBody{ReadCloser: r.Body, t: t, hasStall: &s.hasStall}
		}
		proxy.ServeHTTP(w, r)
	}))

	testenv.Must(t, front.Listener.Close())
	front.Listener, err = new(net.ListenConfig).Listen(t.Context(), "tcp", machines.HostIP+":0")
	testenv.Must(t, err)
	front.Start()
	t.Cleanup(front.Close)

	s.url = front.URL
	return s
}

// stalledBody passes the first bytes of a request, and then waits for the end of the test.
type stalledBody struct {
	io.ReadCloser
	t        *testing.T
	hasBegun bool
	hasStall *atomic.Bool
}

func (b *stalledBody) Read(p []byte) (int, error) {
	if !b.hasBegun {
		b.hasBegun = true
		return b.ReadCloser.Read(p[:min(len(p), 8192)])
	}

	b.hasStall.Store(true)
	<-b.t.Context().Done()
	return 0, io.ErrUnexpectedEOF
}

// lostSite has the machines a, b and c, which are lost, and three more that replace them.
type lostSite struct {
	*night
	old, successors []*machines.Machine
	bucket          *objectStore
}

// step returns a block of the guide, with the addresses of the new machines.
func (s lostSite) step(beginning string) string {
	code := doccode.Commands(doccode.Find(s.T, "lost-site", beginning))
	return strings.NewReplacer("10.0.1.1", s.successors[0].IP, "10.0.1.2", s.successors[1].IP, "10.0.1.3", s.successors[2].IP).Replace(code)
}

// TestSecondDayOfALostSite follows docs/guides/lost-site.md. All members are destroyed during an upload.
func TestSecondDayOfALostSite(t *testing.T) {
	s := newLostSite(t)
	s.sh(s.a, "coordctl credentials new shop --prefix shop/; coordctl --credentials shop put shop/stock plain-seven")
	s.sh(s.a, "systemd-run coordctl run --lock shop/held --ttl 3600 -- sh -c 'touch /run/holds; exec sleep infinity'")
	s.await(s.a, "test -e /run/holds")

	s.setUpUploads()
	oldToken := s.grant(s.a) // the copies do not know of this grant
	settings, client := s.sh(s.a, "cat coordd-settings.tar"), s.sh(s.a, "tar -c shop")

	s.bucket.stalls.Store(true)
	s.sh(s.a, "systemctl start --no-block coordd-upload")
	harness.Await(t, "no upload begins", s.bucket.hasStall.Load)
	for _, m := range s.old {
		m.PowerCut()
	}
	s.bucket.stalls.Store(false)

	first := s.bringBack(settings)
	first.WriteFile(sshOutput, client)
	s.sh(first, "tar -xf "+sshOutput+"; "+s.step("echo https://"))
	s.expect(s.sh(first, "coordctl --credentials shop get shop/stock"), "plain-seven")
	s.expect(s.sh(first, "! coordctl --credentials shop put bank/a 1 2>&1"), "permission denied")
	s.expect(s.sh(first, "! coordctl --credentials shop run --lock shop/held --timeout 0 -- true 2>&1"), "is not free")
	s.checkFences(oldToken, s.grant(first))

	s.sh(first, "systemctl start coordd-upload")
	s.checkExpiry(first)
	s.checkLifecycleRule(first)
}

func newLostSite(t *testing.T) lostSite {
	testenv.Need(t, lacking)
	testenv.NeedProgram(t, "rclone")
	testenv.NeedProgram(t, "/usr/bin/aws")

	r := &rollout{T: t, Fleet: newFleet(t)}
	status, packages := debian(t), buildPackages(t)
	for _, name := range []string{"a", "b", "c", "d", "e", "f"} {
		r.Add(guideMachine(t, name, status, packages))
	}
	r.boot()

	n := &night{rollout: r, a: r.Machines[0], b: r.Machines[1], c: r.Machines[2], guide: readGuide(t)}
	s := lostSite{night: n, old: r.Machines[:3], successors: r.Machines[3:], bucket: startObjectStore(t)}
	s.onAll("mkdir /var/lib/dpkg/updates; dpkg --install /opt/coordd.deb; ! systemctl is-enabled coordd-upload.timer")

	s.protect()
	for i, m := range s.old {
		s.sh(m, "systemctl enable --now --no-block coordd")
		s.sh(s.successors[i], "rm "+secretFile+" "+s.guide.storeFile) // they get these only from the guide
	}
	s.awaitVoters()
	return s
}

func (s lostSite) setUpUploads() {
	password := strings.TrimSpace(s.sh(s.a, s.step("head -c")))
	settings := strings.NewReplacer("https://s3.example.com", s.bucket.url, "YOUR-PASSWORD", password).Replace(s.step("[bucket]"))
	write(s.T, s.a, rcloneSettings, settings)
	s.await(s.a, "RCLONE_CONFIG_BUCKET_NO_CHECK_BUCKET=false RCLONE_CONFIG_BUCKET_ACCESS_KEY_ID=owner "+
		"RCLONE_CONFIG_BUCKET_SECRET_ACCESS_KEY=owner "+rclone+"mkdir bucket:backups")

	for _, plain := range []string{strings.Replace(settings, "crypt\n", "alias\n", 1), settings + "no_data_encryption = true\n"} {
		write(s.T, s.a, rcloneSettings, plain)
		s.sh(s.a, "if systemctl start coordd-upload; then exit 1; fi")
	}
	write(s.T, s.a, rcloneSettings, settings)
	s.await(s.a, "journalctl -u coordd-upload | grep -c 'Nothing was uploaded' | grep -x 2")

	isFresh := s.step(rclone + "lsf --use-server-modtime")
	if out, err := s.try(s.a, isFresh); err == nil {
		s.Errorf("the check passes without a copy: %s", out)
	}

	s.sh(s.a, s.step("chgrp")+s.step("(umask 077 && tar")+isFresh)
	s.sh(s.a, rclone+"copy bucket:backups/coordd raw; test $(cat raw/* | grep -c plain-seven) = 0")

	// A member that is cut off uploads nothing.
	s.sh(s.a, "systemctl stop coordd-upload.timer")
	for _, m := range s.old[1:] {
		m.Part()
	}
	s.sh(s.a, "if systemctl start coordd-upload; then exit 1; fi")
	for _, m := range s.old[1:] {
		m.Join()
	}
	s.await(s.a, "coordctl endpoint health --cluster")
}

// bringBack returns the first of the new members.
func (s lostSite) bringBack(settings string) *machines.Machine {
	for _, m := range s.successors {
		m.WriteFile("/coordd-settings.tar", settings)
		s.sh(m, s.step("tar -xPf"))
	}

	first := s.successors[0]
	copies := strings.Fields(s.sh(first, s.step(rclone+"lsf offsite:")))
	s.sh(first, strings.Replace(s.step("(umask 077 && rclone"), "NAME", copies[len(copies)-1], 1))
	for _, m := range s.successors {
		s.sh(m, s.step("systemctl enable"))
	}

	s.await(first, "coordctl status | grep '3 of 3 voters'")
	return first
}

// grant returns the token of a further holder of one lock.
func (s lostSite) grant(m *machines.Machine) fence.Token {
	text := s.sh(m, "coordctl --credentials shop run --lock shop/billing -- printenv COORDD_TOKEN")
	token, err := fence.Parse(strings.TrimSpace(text))
	testenv.Must(s.T, err)
	return token
}

// checkFences resets the marks that the guide's step names. Then each check must admit the new holder, and refuse the lost one.
func (s lostSite) checkFences(lost, successor fence.Token) {
	page := harness.ReadFile(s.T, doccode.Path(s.T, "lost-site"))
	step := string(regexp.MustCompile(`\[Move the marks to the new cluster\].*`).Find(page))

	var column string
	resource := lost.Fields().Resource
	file, guard := fencefile.File{Path: s.TempDir() + "/report", Resource: resource}, fence.NewGuard(resource)
	for name, check := range map[string]struct {
		admits func(fence.Token) bool
		reset  func()
	}{
		"sort key": {
			func(t fence.Token) bool { column = max(column, t.SortKey()); return column == t.SortKey() },
			func() { column = "" },
		},
		"fencefile": {
			func(t fence.Token) bool { return file.Advance(s.Context(), t) == nil },
			func() { testenv.Must(s.T, os.Remove(file.Path+".fence")) },
		},
		"fence.Guard": {
			func(t fence.Token) bool { return guard.Advance(t) == nil },
			func() { guard = fence.NewGuard(resource) },
		},
	} {
		if !check.admits(lost) {
			s.Fatalf("%s refuses the first holder", name)
		}

		isNamed := strings.Contains(step, name)
		if check.admits(successor) == isNamed {
			s.Errorf("%s needs a reset: %t, but the guide says: %s", name, !isNamed, step)
		}
		if isNamed {
			check.reset()
		}
		if !check.admits(successor) || check.admits(lost) {
			s.Errorf("after the guide's step, %s refuses the new holder or admits the lost one", name)
		}
	}
}

// checkLifecycleRule gives the guide's rule to the bucket. It must cover the copies, and must not expire one that is current.
func (s lostSite) checkLifecycleRule(m *machines.Machine) {
	const asOwner = "export AWS_ACCESS_KEY_ID=owner AWS_SECRET_ACCESS_KEY=owner AWS_DEFAULT_REGION=us-east-1 AWS_EC2_METADATA_DISABLED=true; "
	bucket := " --endpoint-url " + s.bucket.url + " --bucket backups"
	s.sh(m, asOwner+"aws s3api put-bucket-versioning --versioning-configuration Status=Enabled"+bucket)
	s.sh(m, asOwner+strings.Replace(s.step("aws s3api"), "https://s3.example.com", s.bucket.url, 1))

	const fields = " --output text --query 'Rules[].[Status, Filter.Prefix, NoncurrentVersionExpiration.NoncurrentDays, Expiration.Days]'"
	s.expect(s.sh(m, asOwner+"aws s3api get-bucket-lifecycle-configuration"+bucket+fields), "Enabled\tcoordd/\t14\tNone")
}

// checkExpiry runs the guide's command with other ages. It may delete only while a copy is fresh.
func (s lostSite) checkExpiry(m *machines.Machine) {
	if n := s.bucket.deletions.Load(); n > 0 {
		s.Errorf("the members have sent %d deletions", n)
	}

	const list = rclone + "lsf offsite:"
	expire, copies := s.step("export RCLONE_CONFIG"), s.sh(m, list)
	s.sh(m, expire)
	_, _ = s.try(m, strings.NewReplacer("2h", "1ms", "30d", "1ms").Replace(expire)) // it fails, because no copy is fresh
	if left := s.sh(m, list); left != copies {
		s.Errorf("of the copies %q, only %q are left", copies, left)
	}

	if left := s.sh(m, strings.Replace(expire, "30d", "1ms", 1)+list+" | wc -l"); !strings.HasSuffix(left, "\n0\n") {
		s.Errorf("the expired copies are still there: %s", left)
	}
}
