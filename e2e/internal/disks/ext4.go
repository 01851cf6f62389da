package disks

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/coordd/coordd/e2e/internal/experiment"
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

// NewExt4 creates an image beside path and mounts it at path, which it creates. A member of coordd
// needs up to 128 MiB for its log.
func NewExt4(path string, mebibytes int) (d *Ext4, err error) {
	d = &Ext4{path: path, image: path + ".ext4"}
	if err := os.Mkdir(path, 0o755); err != nil {
		return nil, fmt.Errorf("create the mount point: %w", err)
	}
	// No reserve for root, and no initialization in the background.
	options := []string{"-q", "-F", "-m", "0", "-E", "lazy_itable_init=0,lazy_journal_init=0"}
	if err := experiment.Exec(exec.Command("mkfs.ext4", append(options, d.image, fmt.Sprint(mebibytes, "M"))...)); err != nil {
		return nil, fmt.Errorf("create the image: %w", err)
	}
	return d, d.mount()
}

// mount replays the journal if necessary.
func (d *Ext4) mount() error {
	return experiment.Exec(exec.Command("mount", "-o", "loop", d.image, d.path))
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
		return err
	}
	defer dir.Close()
	return os.NewSyscallError("shut down "+d.path, unix.IoctlSetPointerInt(int(dir.Fd()), ext4Shutdown, how))
}

// Restore implements Disk.
func (d *Ext4) Restore() error {
	if err := unix.Unmount(d.path, 0); err != nil {
		return fmt.Errorf("unmount %s: %w", d.path, err)
	}
	return d.mount()
}

// Fill fills the disk.
func (d *Ext4) Fill() error {
	var s unix.Statfs_t
	if err := unix.Statfs(d.path, &s); err != nil {
		return fmt.Errorf("statfs %s: %w", d.path, err)
	}
	f, err := os.Create(filepath.Join(d.path, ballast))
	if err != nil {
		return err
	}
	err = unix.ENOSPC
	for size := int64(s.Bavail) * s.Bsize; size > 0 && errors.Is(err, unix.ENOSPC); size -= 64 << 10 { // the metadata need space too
		err = unix.Fallocate(int(f.Fd()), 0, 0, size)
	}
	return errors.Join(os.NewSyscallError("fill "+d.path, err), f.Sync(), f.Close())
}

// Free undoes Fill.
func (d *Ext4) Free() error { return os.RemoveAll(filepath.Join(d.path, ballast)) }

// Close implements Disk.
func (d *Ext4) Close() error {
	return errors.Join(os.NewSyscallError("unmount "+d.path, unix.Unmount(d.path, unix.MNT_DETACH)), os.Remove(d.image))
}
