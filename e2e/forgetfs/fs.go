package main

import (
	"context"
	"maps"
	"path"
	"slices"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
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
	node *node
	cuts uint64 // number of power cuts before it
}

// gone reports whether the power was cut. The caller holds the disk's mu.
func (i *inode) gone() bool { return i.disk.off || i.cuts != i.disk.cuts && !i.IsRoot() }

// inject applies the faults to an operation on a file of a directory, or on the node itself if name is "".
func (i *inode) inject(op, name string) effect {
	at := path.Join(i.Path(i.Root()), name)
	i.disk.mu.Lock()
	e := effect{err: syscall.EIO}
	if !i.gone() {
		e = i.disk.faults.hit(op, at)
	}
	i.disk.mu.Unlock()
	time.Sleep(e.delay)
	if e.stall != nil {
		<-e.stall
	}
	return e
}

// with calls f while it holds the disk's mu.
func (i *inode) with(f func(d *disk, n *node) syscall.Errno) syscall.Errno {
	i.disk.mu.Lock()
	defer i.disk.mu.Unlock()
	if i.gone() {
		return syscall.EIO
	}
	return f(i.disk, i.node)
}

// do is inject and with, for operations that fail without an effect.
func (i *inode) do(op, name string, f func(d *disk, n *node) syscall.Errno) syscall.Errno {
	if e := i.inject(op, name); e.err != 0 {
		return e.err
	}
	return i.with(f)
}

func (n *node) attributes(out *fuse.Attr) syscall.Errno {
	out.Mode, out.Nlink, out.Mtime = n.mode, 1, n.modified // of the times, only differences matter
	if n.content != nil {
		out.Size = uint64(n.size)
	}
	return fs.OK
}

// inodeOf returns the inode of a node in this directory. The caller holds the disk's mu.
func (i *inode) inodeOf(ctx context.Context, n *node, out *fuse.EntryOut) *fs.Inode {
	n.attributes(&out.Attr)
	known := &inode{disk: i.disk, node: n, cuts: i.disk.cuts}
	return i.NewInode(ctx, known, fs.StableAttr{Mode: n.mode & syscall.S_IFMT, Ino: n.number, Gen: known.cuts})
}

func (i *inode) Lookup(ctx context.Context, name string, out *fuse.EntryOut) (child *fs.Inode, errno syscall.Errno) {
	errno = i.with(func(_ *disk, dir *node) syscall.Errno {
		if n := dir.names[name]; n != nil {
			child = i.inodeOf(ctx, n, out)
			return fs.OK
		}
		return syscall.ENOENT
	})
	return child, errno
}

func (i *inode) Getattr(_ context.Context, _ fs.FileHandle, out *fuse.AttrOut) syscall.Errno {
	return i.with(func(_ *disk, n *node) syscall.Errno { return n.attributes(&out.Attr) })
}

func (i *inode) Setattr(_ context.Context, _ fs.FileHandle, in *fuse.SetAttrIn, out *fuse.AttrOut) syscall.Errno {
	if size, ok := in.GetSize(); ok {
		errno := i.do("truncate", "", func(_ *disk, n *node) syscall.Errno {
			n.modified++
			n.truncate(int64(size))
			return fs.OK
		})
		if errno != 0 {
			return errno
		}
	}
	return i.with(func(_ *disk, n *node) syscall.Errno {
		if mode, ok := in.GetMode(); ok {
			n.mode = n.mode&syscall.S_IFMT | mode&0o7777
		}
		return n.attributes(&out.Attr)
	})
}

// add gives a new node a name in this directory.
func (i *inode) add(ctx context.Context, op, name string, mode uint32, out *fuse.EntryOut) (child *fs.Inode, errno syscall.Errno) {
	errno = i.do(op, name, func(d *disk, dir *node) syscall.Errno {
		n := d.newNode(mode)
		d.change(entry{dir, name, n})
		child = i.inodeOf(ctx, n, out)
		return fs.OK
	})
	return child, errno
}

func (i *inode) Mkdir(ctx context.Context, name string, mode uint32, out *fuse.EntryOut) (*fs.Inode, syscall.Errno) {
	return i.add(ctx, "mkdir", name, syscall.S_IFDIR|mode&0o7777, out)
}

func (i *inode) Create(ctx context.Context, name string, _, mode uint32, out *fuse.EntryOut) (*fs.Inode, fs.FileHandle, uint32, syscall.Errno) {
	child, errno := i.add(ctx, "create", name, syscall.S_IFREG|mode&0o7777, out)
	return child, nil, 0, errno
}

func (i *inode) Open(context.Context, uint32) (fs.FileHandle, uint32, syscall.Errno) {
	return nil, 0, i.do("open", "", func(*disk, *node) syscall.Errno { return fs.OK })
}

func (i *inode) Read(_ context.Context, _ fs.FileHandle, buf []byte, off int64) (fuse.ReadResult, syscall.Errno) {
	errno := i.do("read", "", func(_ *disk, n *node) syscall.Errno {
		buf = n.read(buf, off)
		return fs.OK
	})
	return fuse.ReadResultData(buf), errno
}

func (i *inode) Write(_ context.Context, _ fs.FileHandle, data []byte, off int64) (uint32, syscall.Errno) {
	return uint32(len(data)), i.do("write", "", func(_ *disk, n *node) syscall.Errno {
		n.modified++
		n.write(data, off)
		return fs.OK
	})
}

// Fsync syncs a file or the names of a directory. If it fails, a file loses its unsynced data, and a directory keeps its
// unsynced names in memory, like a journal that stops.
func (i *inode) Fsync(context.Context, fs.FileHandle, uint32) syscall.Errno {
	op := "sync"
	if i.node.isDir() {
		op = "syncdir"
	}
	e := i.inject(op, "")
	return i.with(func(d *disk, n *node) syscall.Errno {
		switch {
		case e.lie:
		case e.err == 0 && n.isDir():
			d.syncDir(n)
		case e.err == 0:
			n.sync()
		case !n.isDir():
			n.failSync()
		}
		return e.err
	})
}

func (i *inode) Unlink(_ context.Context, name string) syscall.Errno {
	return i.do("remove", name, func(d *disk, dir *node) syscall.Errno {
		if len(dir.names[name].names) > 0 {
			return syscall.ENOTEMPTY
		}
		d.change(entry{dir, name, nil})
		return fs.OK
	})
}

func (i *inode) Rmdir(ctx context.Context, name string) syscall.Errno { return i.Unlink(ctx, name) }

func (i *inode) Rename(_ context.Context, from string, to fs.InodeEmbedder, name string, flags uint32) syscall.Errno {
	if flags != 0 {
		return syscall.EINVAL
	}
	return i.do("rename", from, func(d *disk, dir *node) syscall.Errno {
		target := to.(*inode).node
		if old := target.names[name]; old != nil && len(old.names) > 0 {
			return syscall.ENOTEMPTY
		}
		d.change(entry{dir, from, nil}, entry{target, name, dir.names[from]})
		return fs.OK
	})
}

func (i *inode) Readdir(context.Context) (fs.DirStream, syscall.Errno) {
	var all []fuse.DirEntry
	errno := i.with(func(_ *disk, dir *node) syscall.Errno {
		for _, name := range slices.Sorted(maps.Keys(dir.names)) {
			all = append(all, fuse.DirEntry{Name: name, Ino: dir.names[name].number, Mode: dir.names[name].mode})
		}
		return fs.OK
	})
	return fs.NewListDirStream(all), errno
}

// Statfs reports a terabyte, which is always free.
func (i *inode) Statfs(_ context.Context, out *fuse.StatfsOut) syscall.Errno {
	*out = fuse.StatfsOut{Bsize: 4096, Frsize: 4096, Blocks: 1 << 28, Bfree: 1 << 28, Bavail: 1 << 28, NameLen: 255}
	return fs.OK
}
