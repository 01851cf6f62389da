package disks

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// ext4Shutdown is the ioctl EXT4_IOC_SHUTDOWN, _IOR('X', 125, __u32).
const ext4Shutdown = 0x8004587D

// ballast is the name of the file that fills the disk.
const ballast = "ballast"

// Ext4 is a real ext4 in an image file.
type Ext4 struct {
	path, image string
}

var _ Disk = (*Ext4)(nil)

// NewExt4 creates an image beside path and mounts it at path, which it creates. A member of coordd
// needs up to 128 MiB for its log.
func NewExt4(path string, mebibytes int) (*Ext4, error) {
	d := &Ext4{path: path, image: path + ".ext4"}
	err := errors.Join(os.Mkdir(path, 0o755), os.WriteFile(d.image, nil, 0o600), os.Truncate(d.image, int64(mebibytes)<<20),
		// No reserve for root, and no initialization in the background.
		runProgram("mkfs.ext4", "-q", "-F", "-m", "0", "-E", "lazy_itable_init=0,lazy_journal_init=0", d.image))
	if err != nil {
		return nil, fmt.Errorf("disks: ext4 on %s: %w", path, err)
	}
	return d, d.mount()
}

func runProgram(name string, args ...string) error {
	if out, err := exec.Command(name, args...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", name, err, out)
	}
	return nil
}

// mount replays the journal if necessary.
func (d *Ext4) mount() error {
	return d.explain("mount", runProgram("mount", "-o", "loop", d.image, d.path))
}

// explain adds to an error what has failed.
func (d *Ext4) explain(action string, err error) error {
	if err != nil {
		return fmt.Errorf("disks: %s %s: %w", action, d.path, err)
	}
	return nil
}

// Path implements Disk.
func (d *Ext4) Path() string { return d.path }

// PowerCut implements Disk. Every later write fails with EIO. Of four seeds, two write nothing before, one writes the
// journal but not the unsynced data, and one writes everything.
func (d *Ext4) PowerCut(seed uint64) error {
	const everything, journal, nothing = 0, 1, 2 // the kernel's numbers
	how := []int{nothing, journal, nothing, everything}[seed%4]
	dir, err := os.Open(d.path)
	if err != nil {
		return d.explain("shut down", err)
	}
	defer dir.Close()
	return d.explain("shut down", unix.IoctlSetPointerInt(int(dir.Fd()), ext4Shutdown, how))
}

// Restore implements Disk.
func (d *Ext4) Restore() error {
	if err := unix.Unmount(d.path, 0); err != nil {
		return d.explain("unmount", err)
	}
	return d.mount()
}

// Fill fills the disk except for the given number of bytes.
func (d *Ext4) Fill(leave int64) error {
	var s unix.Statfs_t
	if err := unix.Statfs(d.path, &s); err != nil {
		return d.explain("fill", err)
	}
	size := int64(s.Bavail)*s.Bsize - leave
	if size <= 0 {
		return nil
	}
	f, err := os.Create(filepath.Join(d.path, ballast))
	if err != nil {
		return d.explain("fill", err)
	}
	for err = unix.ENOSPC; size > 0 && errors.Is(err, unix.ENOSPC); size -= 64 << 10 { // the metadata need space too
		err = unix.Fallocate(int(f.Fd()), 0, 0, size)
	}
	return d.explain("fill", errors.Join(err, f.Sync(), f.Close()))
}

// Free undoes Fill.
func (d *Ext4) Free() error { return d.explain("free", os.RemoveAll(filepath.Join(d.path, ballast))) }

// Close implements Disk.
func (d *Ext4) Close() error {
	return d.explain("close", errors.Join(unix.Unmount(d.path, unix.MNT_DETACH), os.Remove(d.image)))
}
