//go:build long

package kubernetes

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/network"
	"github.com/coordd/coordd/e2e/testenv"
)

const (
	// imageUser is the user and the group of the image.
	imageUser = 65532
	imageBin  = "/usr/local/bin"
)

// site is a network with a name server, on which containers run.
type site struct {
	dir     string
	net     *network.Network
	control *network.Host // runs the name server, and all programs that are in no container
}

// newSite returns a site whose name server asks lookup.
func newSite(t *testing.T, lookup func(name string) []string) *site {
	t.Helper()
	testenv.Need(t, network.Lacking())
	s := &site{dir: t.TempDir(), net: network.New(1)}
	t.Cleanup(s.net.Close)
	var err error
	s.control, err = s.net.AddHost("control")
	testenv.Must(t, err)
	var conn net.PacketConn
	testenv.Must(t, s.control.Do(func() (err error) {
		conn, err = net.ListenPacket("udp", s.control.Address+":53")
		return err
	}))
	serveDNS(t, conn, lookup)
	for _, name := range []string{"coordd", "coordctl"} {
		program, err := os.ReadFile(testenv.Program(t, name))
		if err != nil {
			t.Fatal(err)
		}
		testenv.Must(t, writeFile(filepath.Join(s.dir, "image", name), program, 0o755))
	}
	return s
}

// container is like one of the image: it has an address of its own, a root directory with only our programs, and a user who
// can write only to volumes.
type container struct {
	*site
	host    *network.Host
	root    string
	log     string            // a file with the output of its commands
	env     []string          // set it before a command runs
	mounted map[string]string // the places of volumes, by where they are now
}

// newContainer returns a container with a new address. resolver has further lines for resolv.conf.
func (s *site) newContainer(name, resolver string) (c *container, err error) {
	c = &container{site: s, log: filepath.Join(s.dir, name+".log"), mounted: map[string]string{}}
	if c.host, err = s.net.AddHost(name); err != nil {
		return nil, err
	}
	c.root = filepath.Join(s.dir, "containers", c.host.Address)
	if err := os.MkdirAll(c.root+imageBin, 0o755); err != nil {
		return nil, err
	}
	for _, name := range []string{"coordd", "coordctl"} {
		if err := os.Link(filepath.Join(s.dir, "image", name), filepath.Join(c.root, imageBin, name)); err != nil {
			return nil, err
		}
	}
	if err := os.Mkdir(c.root+"/data", 0o755); err != nil {
		return nil, err
	}
	return c, c.write("/etc/resolv.conf", []byte("nameserver "+s.control.Address+"\n"+resolver))
}

func (c *container) write(path string, content []byte) error {
	return writeFile(c.root+path, content, 0o644)
}

// mount moves a volume into the container, so that no other one can have it.
func (c *container) mount(volume, path string) error {
	if err := syscall.Rename(volume, c.root+path); err != nil { // unlike os.Rename, it replaces an empty directory
		return fmt.Errorf("mount %s: %w", path, err)
	}
	c.mounted[c.root+path] = volume
	return nil
}

// unplug drops all packets from and to the container.
func (c *container) unplug() {
	c.net.Impose(func(from, to *network.Host) network.Link { return network.Link{Cut: from == c.host || to == c.host} })
}

// remove gives up the address, and returns the volumes.
func (c *container) remove() error {
	c.unplug()
	for path, volume := range c.mounted {
		if err := os.Rename(path, volume); err != nil {
			return err
		}
	}
	return nil
}

func (c *container) command(ctx context.Context, argv []string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, imageBin+"/"+argv[0], argv[1:]...)
	cmd.Dir, cmd.Env = "/data", append([]string{"PATH=" + imageBin}, c.env...)
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Chroot: c.root, Credential: &syscall.Credential{Uid: imageUser, Gid: imageUser}, Pdeathsig: syscall.SIGKILL,
	}
	return cmd
}

// run runs the container's main command. When ctx ends, it sends SIGTERM, and SIGKILL after grace. It returns nil if the exit
// code is 0.
func (c *container) run(ctx context.Context, grace time.Duration, argv []string) error {
	log, err := os.OpenFile(c.log, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	defer log.Close()
	cmd := c.command(ctx, argv)
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = log, log, grace
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	if err = c.host.Do(cmd.Start); err == nil {
		err = cmd.Wait()
	}
	if errors.Is(err, ctx.Err()) {
		return nil
	}
	return err
}

// exec runs a further command in the container.
func (c *container) exec(ctx context.Context, argv ...string) (string, error) {
	return output(c.host, c.command(ctx, argv))
}

// output runs a command on a host and returns its standard output. The error has the other output.
func output(host *network.Host, cmd *exec.Cmd) (string, error) {
	return collect(cmd, func() error { return host.Do(cmd.Start) })
}

// collect is output for a command that start starts.
func collect(cmd *exec.Cmd, start func() error) (string, error) {
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	err := start()
	if err == nil {
		err = cmd.Wait()
	}
	if err != nil {
		err = fmt.Errorf("%s: %w: %s", strings.Join(cmd.Args, " "), err, &stderr)
	}
	return strings.TrimSpace(stdout.String()), err
}

// showLogs prints the end of some logs if the test has failed.
func showLogs(t *testing.T, pattern string) {
	if !t.Failed() {
		return
	}
	files, _ := filepath.Glob(pattern)
	for _, file := range files {
		text, _ := os.ReadFile(file)
		t.Logf("%s ends with:\n%s", filepath.Base(file), text[max(0, len(text)-6000):])
	}
}

func writeFile(path string, content []byte, mode os.FileMode) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return os.WriteFile(path, content, mode)
}
