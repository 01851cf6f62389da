package main

import (
	"context"
	"path"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/coordd/coordd/coordd/internal/storage/disk/memfs"
)

// inode is a node as the kernel knows it until the power is cut. Later calls for it fail, and the kernel gets new inodes
// for the same nodes, so that it uses nothing that it had cached.
//
// Reads and writes go through the kernel's page cache, because bbolt maps its file, which direct I/O does
// not allow. The cache writes every change through before the write returns (FUSE's writeback cache is off),
// so mapped pages never differ from this program's data, each write can fail, and none is lost. Names and
// attributes are not cached, and opening a file drops its pages.
type inode struct {
	fs.Inode
	disk *disk
	node *memfs.Node
	cuts uint64 // number of power losses before it
}

// gone reports whether the power was cut. The caller holds the disk's mu.
func (i *inode) gone() bool { return i.disk.off || i.cuts != i.disk.cuts && !i.IsRoot() }

// inject applies the faults to an operation on a file of a directory, or on the node itself if name is "". It returns
// what remains to be done after delays and stalls.
func (i *inode) inject(op, name string) (f Fault) {
	at := path.Join(i.Path(i.Root()), name)
	i.disk.mu.Lock()
	stall := i.disk.stall
	if f.Error = "EIO"; !i.gone() {
		f = i.disk.hit(op, at)
	}
	i.disk.mu.Unlock()
	time.Sleep(f.Delay)
	if f.Stall {
		<-stall
	}
	return f
}

// with calls f while it holds the disk's mu.
func (i *inode) with(f func()) syscall.Errno {
	i.disk.mu.Lock()
	defer i.disk.mu.Unlock()
	if i.gone() {
		return syscall.EIO
	}
	f()
	return fs.OK
}

// do is inject and with, for operations that fail without an effect.
func (i *inode) do(op, name string, f func()) syscall.Errno {
	if errno := errnos[i.inject(op, name).Error]; errno != fs.OK {
		return errno
	}
	return i.with(f)
}

func (i *inode) link(name string) memfs.Link { return memfs.Link{Dir: i.node, Name: name} }

// attributes describes a node. Owner, times and permissions never change.
func attributes(n *memfs.Node) fuse.Attr {
	a := fuse.Attr{Ino: n.Number, Mode: syscall.S_IFREG | 0o600, Nlink: 1, Size: uint64(n.Reader().Size())}
	if n.IsDir() {
		a.Mode = syscall.S_IFDIR | 0o700
	}
	return a
}

// inodeOf returns the inode of a node in this directory. The caller holds the disk's mu.
func (i *inode) inodeOf(ctx context.Context, n *memfs.Node, out *fuse.EntryOut) *fs.Inode {
	out.Attr = attributes(n)
	known := &inode{disk: i.disk, node: n, cuts: i.disk.cuts}
	return i.NewInode(ctx, known, fs.StableAttr{Mode: out.Mode & syscall.S_IFMT, Ino: n.Number, Gen: known.cuts})
}

func (i *inode) Lookup(ctx context.Context, name string, out *fuse.EntryOut) (child *fs.Inode, errno syscall.Errno) {
	found := syscall.ENOENT
	errno = i.with(func() {
		if n := i.link(name).Node(); n != nil {
			child, found = i.inodeOf(ctx, n, out), fs.OK
		}
	})
	if errno != fs.OK {
		return nil, errno
	}
	return child, found
}

func (i *inode) Getattr(_ context.Context, _ fs.FileHandle, out *fuse.AttrOut) syscall.Errno {
	return i.with(func() { out.Attr = attributes(i.node) })
}

func (i *inode) Setattr(ctx context.Context, f fs.FileHandle, in *fuse.SetAttrIn, out *fuse.AttrOut) syscall.Errno {
	if size, ok := in.GetSize(); ok {
		if errno := i.do("truncate", "", func() { i.node.Truncate(int64(size)) }); errno != fs.OK {
			return errno
		}
	}
	return i.Getattr(ctx, f, out)
}

func (i *inode) Mkdir(ctx context.Context, name string, _ uint32, out *fuse.EntryOut) (child *fs.Inode, errno syscall.Errno) {
	errno = i.do("mkdir", name, func() { child = i.inodeOf(ctx, i.disk.tree.Create(i.link(name), true), out) })
	return child, errno
}

func (i *inode) Create(ctx context.Context, name string, _, _ uint32, out *fuse.EntryOut) (*fs.Inode, fs.FileHandle, uint32, syscall.Errno) {
	var child *fs.Inode
	errno := i.do("create", name, func() { child = i.inodeOf(ctx, i.disk.tree.Create(i.link(name), false), out) })
	return child, nil, 0, errno
}

func (i *inode) Open(context.Context, uint32) (fs.FileHandle, uint32, syscall.Errno) {
	return nil, 0, i.do("open", "", func() {})
}

func (i *inode) Read(_ context.Context, _ fs.FileHandle, buf []byte, off int64) (fuse.ReadResult, syscall.Errno) {
	n := 0
	errno := i.do("read", "", func() { n, _ = i.node.Reader().ReadAt(buf, off) }) // the only error is the end of the file
	return fuse.ReadResultData(buf[:n]), errno
}

func (i *inode) Write(_ context.Context, _ fs.FileHandle, data []byte, off int64) (uint32, syscall.Errno) {
	return uint32(len(data)), i.do("write", "", func() { i.node.Write(data, off) })
}

// Allocate supports only the plain mode of fallocate, in which the file grows.
func (i *inode) Allocate(_ context.Context, _ fs.FileHandle, off, size uint64, mode uint32) syscall.Errno {
	if mode != 0 {
		return syscall.EOPNOTSUPP
	}
	return i.do("allocate", "", func() { i.node.Grow(int64(off + size)) })
}

func (i *inode) Fsync(context.Context, fs.FileHandle, uint32) syscall.Errno {
	op := "sync"
	if i.IsDir() {
		op = "syncdir"
	}
	switch f := i.inject(op, ""); {
	case f.Lie:
		return i.with(func() {})
	case f.Error != "":
		if errno := i.with(i.node.FailSync); errno != fs.OK {
			return errno
		}
		return errnos[f.Error]
	}
	return i.with(func() { i.disk.tree.Sync(i.node) })
}

func (i *inode) Unlink(_ context.Context, name string) syscall.Errno {
	var err error
	if errno := i.do("remove", name, func() { err = i.disk.tree.Remove(i.link(name)) }); errno != fs.OK {
		return errno
	}
	return fs.ToErrno(err)
}

func (i *inode) Rmdir(ctx context.Context, name string) syscall.Errno { return i.Unlink(ctx, name) }

func (i *inode) Rename(_ context.Context, from string, to fs.InodeEmbedder, name string, flags uint32) syscall.Errno {
	if flags != 0 {
		return syscall.EINVAL
	}
	var err error
	if errno := i.do("rename", from, func() { err = i.disk.tree.Rename(i.link(from), to.(*inode).link(name)) }); errno != fs.OK {
		return errno
	}
	return fs.ToErrno(err)
}

func (i *inode) Readdir(context.Context) (fs.DirStream, syscall.Errno) {
	var all []fuse.DirEntry
	errno := i.with(func() {
		for _, name := range i.node.Names() {
			a := attributes(i.link(name).Node())
			all = append(all, fuse.DirEntry{Name: name, Ino: a.Ino, Mode: a.Mode})
		}
	})
	return fs.NewListDirStream(all), errno
}

// Statfs reports a terabyte, which is always free.
func (i *inode) Statfs(_ context.Context, out *fuse.StatfsOut) syscall.Errno {
	*out = fuse.StatfsOut{Bsize: 4096, Frsize: 4096, Blocks: 1 << 28, Bfree: 1 << 28, Bavail: 1 << 28, NameLen: 255}
	return fs.OK
}
