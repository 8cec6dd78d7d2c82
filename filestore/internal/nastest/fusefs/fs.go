// go-fuse does not compile for 32-bit systems.

//go:build linux && !(386 || arm || mips || mipsle)

package main

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
)

// node is a file or a folder.
type node struct {
	fs.LoopbackNode
	mount *mount
}

// WrapChild wraps each file and folder below n in a node too.
func (n *node) WrapChild(context.Context, fs.InodeEmbedder) fs.InodeEmbedder {
	return &node{LoopbackNode: fs.LoopbackNode{RootData: n.RootData}, mount: n.mount}
}

func (n *node) name(child string) string { return filepath.Join(n.Path(n.Root()), child) }

func (n *node) Lookup(ctx context.Context, name string, out *fuse.EntryOut) (*fs.Inode, syscall.Errno) {
	if errno := n.mount.before("lookup", n.name(name)); errno != 0 {
		return nil, errno
	}
	return n.LoopbackNode.Lookup(ctx, name, out)
}

func (n *node) Getattr(ctx context.Context, f fs.FileHandle, out *fuse.AttrOut) syscall.Errno {
	if errno := n.mount.before("getattr", n.name("")); errno != 0 {
		return errno
	}
	if h, ok := f.(*handle); ok {
		return h.LoopbackFile.Getattr(ctx, out)
	}
	return n.LoopbackNode.Getattr(ctx, nil, out)
}

func (n *node) Setattr(ctx context.Context, f fs.FileHandle, in *fuse.SetAttrIn, out *fuse.AttrOut) syscall.Errno {
	if _, ok := in.GetMode(); ok {
		if errno := n.mount.before("chmod", n.name("")); errno != 0 {
			return errno
		}
	}
	if h, ok := f.(*handle); ok {
		f = h.LoopbackFile
	}
	return n.LoopbackNode.Setattr(ctx, f, in, out)
}

// Open returns ESTALE if the name now belongs to another file. The kernel then looks the name up
// again, which is how opening bypasses the cache.
func (n *node) Open(ctx context.Context, flags uint32) (fs.FileHandle, uint32, syscall.Errno) {
	if errno := n.mount.before("open", n.name("")); errno != 0 {
		return nil, 0, errno
	}

	path := filepath.Join(n.mount.source, n.name(""))
	if n.mount.frozen > 0 {
		if c, ok := n.mount.copied(path); ok {
			return &frozen{content: c}, fuse.FOPEN_DIRECT_IO, 0
		}
	}

	f, err := os.OpenFile(path, int(flags)&^(syscall.O_APPEND|syscall.O_CREAT|syscall.O_EXCL)|syscall.O_NOFOLLOW, 0)
	if errors.Is(err, syscall.ENOENT) {
		return nil, 0, syscall.ESTALE
	}
	if err != nil {
		return nil, 0, fs.ToErrno(err)
	}

	fi, err := f.Stat()
	if err != nil || fi.Sys().(*syscall.Stat_t).Ino != n.StableAttr().Ino {
		f.Close()
		return nil, 0, syscall.ESTALE
	}
	return &handle{fs.NewLoopbackFileFromOS(f), n}, 0, 0
}

// copied returns a content as it was when it was first read.
func (m *mount) copied(path string) ([]byte, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if c, ok := m.cache[path]; ok && time.Since(c.at) < m.frozen {
		return c.content, true
	}

	b, err := os.ReadFile(path)
	if err != nil {
		return nil, false
	}
	m.cache[path] = copied{time.Now(), b}
	return b, true
}

func (n *node) Create(ctx context.Context, name string, flags, mode uint32, out *fuse.EntryOut) (*fs.Inode, fs.FileHandle, uint32, syscall.Errno) {
	if errno := n.mount.before("create", n.name(name)); errno != 0 {
		return nil, nil, 0, errno
	}
	inode, f, fuseFlags, errno := n.LoopbackNode.Create(ctx, name, flags, mode, out)
	if errno != 0 {
		return nil, nil, 0, errno
	}
	return inode, &handle{f.(*fs.LoopbackFile), inode.Operations().(*node)}, fuseFlags, 0
}

func (n *node) Rename(ctx context.Context, name string, parent fs.InodeEmbedder, newName string, flags uint32) syscall.Errno {
	if errno := n.mount.before("rename", n.name(name)); errno != 0 {
		return errno
	}
	return n.LoopbackNode.Rename(ctx, name, parent, newName, flags)
}

func (n *node) Link(ctx context.Context, target fs.InodeEmbedder, name string, out *fuse.EntryOut) (*fs.Inode, syscall.Errno) {
	if errno := n.mount.before("link", n.name(name)); errno != 0 {
		return nil, errno
	}
	return n.LoopbackNode.Link(ctx, target, name, out)
}

func (n *node) Unlink(ctx context.Context, name string) syscall.Errno {
	if errno := n.mount.before("unlink", n.name(name)); errno != 0 {
		return errno
	}
	return n.LoopbackNode.Unlink(ctx, name)
}

func (n *node) Mkdir(ctx context.Context, name string, mode uint32, out *fuse.EntryOut) (*fs.Inode, syscall.Errno) {
	if errno := n.mount.before("mkdir", n.name(name)); errno != 0 {
		return nil, errno
	}
	return n.LoopbackNode.Mkdir(ctx, name, mode, out)
}

func (n *node) Rmdir(ctx context.Context, name string) syscall.Errno {
	if errno := n.mount.before("rmdir", n.name(name)); errno != 0 {
		return errno
	}
	return n.LoopbackNode.Rmdir(ctx, name)
}

func (n *node) OpendirHandle(ctx context.Context, flags uint32) (fs.FileHandle, uint32, syscall.Errno) {
	if errno := n.mount.before("readdir", n.name("")); errno != 0 {
		return nil, 0, errno
	}
	f, fuseFlags, errno := n.LoopbackNode.OpendirHandle(ctx, flags)
	if errno != 0 {
		return nil, 0, errno
	}
	return &dirHandle{f, n}, fuseFlags, 0
}

// CopyFileRange is not offered, so that every byte goes through Write.
func (n *node) CopyFileRange(context.Context, fs.FileHandle, uint64, *fs.Inode, fs.FileHandle, uint64, uint64, uint64) (uint32, syscall.Errno) {
	return 0, syscall.ENOSYS
}

// handle is an open file.
type handle struct {
	*fs.LoopbackFile
	node *node
}

// PassthroughFd refuses passthrough, so that the kernel sends all I/O through this program.
func (h *handle) PassthroughFd() (int, bool) { return 0, false }

func (h *handle) Read(ctx context.Context, buf []byte, off int64) (fuse.ReadResult, syscall.Errno) {
	if errno := h.node.mount.before("read", h.node.name("")); errno != 0 {
		return nil, errno
	}
	return h.LoopbackFile.Read(ctx, buf, off)
}

func (h *handle) Write(ctx context.Context, data []byte, off int64) (uint32, syscall.Errno) {
	if errno := h.node.mount.before("write", h.node.name("")); errno != 0 {
		return 0, errno
	}
	return h.LoopbackFile.Write(ctx, data, off)
}

func (h *handle) Flush(ctx context.Context) syscall.Errno {
	if errno := h.node.mount.before("flush", h.node.name("")); errno != 0 {
		return errno
	}
	return h.LoopbackFile.Flush(ctx)
}

func (h *handle) Fsync(ctx context.Context, flags uint32) syscall.Errno {
	if errno := h.node.mount.before("fsync", h.node.name("")); errno != 0 {
		return errno
	}
	return h.LoopbackFile.Fsync(ctx, flags)
}

// dirHandle is an open folder.
type dirHandle struct {
	fs.FileHandle
	node *node
}

func (d *dirHandle) Readdirent(ctx context.Context) (*fuse.DirEntry, syscall.Errno) {
	return d.FileHandle.(fs.FileReaddirenter).Readdirent(ctx)
}

func (d *dirHandle) Seekdir(ctx context.Context, off uint64) syscall.Errno {
	return d.FileHandle.(fs.FileSeekdirer).Seekdir(ctx, off)
}

func (d *dirHandle) Releasedir(ctx context.Context, flags uint32) {
	d.FileHandle.(fs.FileReleasedirer).Releasedir(ctx, flags)
}

func (d *dirHandle) Fsyncdir(ctx context.Context, flags uint32) syscall.Errno {
	if errno := d.node.mount.before("fsyncdir", d.node.name("")); errno != 0 {
		return errno
	}
	return d.FileHandle.(fs.FileFsyncdirer).Fsyncdir(ctx, flags)
}

// frozen is an open file that serves outdated content from the cache.
type frozen struct{ content []byte }

func (f *frozen) Read(_ context.Context, buf []byte, off int64) (fuse.ReadResult, syscall.Errno) {
	part := f.content[min(off, int64(len(f.content))):]
	return fuse.ReadResultData(part[:min(len(part), len(buf))]), 0
}
