// Command forgetfs is a file system that loses unsynced data in a power loss. Tests can also make its operations fail,
// lie, hang or take long.
//
//	forgetfs MOUNTPOINT
//
// The data are in memory. The command needs root and /dev/fuse. When the file system is mounted,
// the command serves the calls of package e2e/internal/disks on its standard input and output. At the end of its input, it
// unmounts and exits.
package main

import (
	"fmt"
	"net/rpc"
	"os"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/coordd/coordd/coordd/internal/storage/disk/memfs"
)

func main() {
	if len(os.Args) != 2 {
		fmt.Fprintln(os.Stderr, "usage: forgetfs MOUNTPOINT")
		os.Exit(2)
	}
	if err := run(os.Args[1]); err != nil {
		fmt.Fprintln(os.Stderr, "forgetfs:", err)
		os.Exit(1)
	}
}

func run(mountpoint string) error {
	d := newDisk()
	root := &inode{disk: d, node: d.tree.Root}
	_, err := fs.Mount(mountpoint, root, &fs.Options{NullPermissions: true, MountOptions: fuse.MountOptions{
		DirectMountStrict: true, AllowOther: true, FsName: "forgetfs", Name: "forgetfs",
		MaxWrite: 1 << 20, DisableXAttrs: true, DisableReadDirPlus: true, DisableSplice: true,
	}})
	if err != nil {
		return fmt.Errorf("mount on %s: %w", mountpoint, err)
	}
	if err := rpc.RegisterName("Disk", d); err != nil {
		return fmt.Errorf("serve calls: %w", err)
	}
	rpc.ServeConn(stdio{os.Stdin, os.Stdout})
	_ = d.Cut(Cut{Keep: memfs.KeepNone}, nil) // hanging calls fail; an error means that it is cut already
	// Lazily, because files may be open. The kernel's side ends with this process.
	if err := syscall.Unmount(mountpoint, syscall.MNT_DETACH); err != nil {
		return fmt.Errorf("unmount %s: %w", mountpoint, err)
	}
	return nil
}
