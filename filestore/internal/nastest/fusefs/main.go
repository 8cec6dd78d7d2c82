// go-fuse does not compile for 32-bit systems.

//go:build linux && !(386 || arm || mips || mipsle)

// Fusefs is the file system behind package nastest. It is a program in a module of its own, so
// that users of nines do not depend on go-fuse.
//
//	fusefs SOURCE DIR CACHE FROZEN
//
// It shows SOURCE at DIR, with the two durations of nastest.Options. Once the file DIR.hooked
// exists, it calls the test before each operation, with net/rpc on its standard output and input.
// It exits when its input ends.
package main

import (
	"io"
	"log"
	"net/rpc"
	"os"
	"sync"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
)

// mount is the state that all files and folders share.
type mount struct {
	source string
	hooked string // the path of DIR.hooked
	frozen time.Duration
	test   *rpc.Client

	mu    sync.Mutex
	cache map[string]copied // used if frozen is positive
}

// copied is the content of a file at the time when it was cached.
type copied struct {
	at      time.Time
	content []byte
}

func main() {
	if len(os.Args) != 5 {
		log.Fatal("usage: fusefs SOURCE DIR CACHE FROZEN")
	}

	responses, input := io.Pipe()
	m := &mount{
		source: os.Args[1],
		frozen: must(time.ParseDuration(os.Args[4])),
		cache:  map[string]copied{},
		hooked: os.Args[2] + ".hooked",
		test: rpc.NewClient(struct {
			io.Reader
			io.WriteCloser
		}{responses, os.Stdout}),
	}

	go func() {
		must(io.Copy(input, os.Stdin))
		os.Exit(0)
	}()

	data := must(fs.NewLoopbackRoot(m.source)).(*fs.LoopbackNode).RootData
	root := &node{LoopbackNode: fs.LoopbackNode{RootData: data}, mount: m}
	data.RootNode = root
	cache := must(time.ParseDuration(os.Args[3]))
	server := must(fs.Mount(os.Args[2], root, &fs.Options{
		AttrTimeout:     &cache,
		EntryTimeout:    &cache,
		NegativeTimeout: &cache,
		MountOptions:    fuse.MountOptions{DirectMountStrict: true, FsName: "nastest", Name: "nastest"},
	}))

	if err := m.test.Call("NAS.Mounted", true, new(bool)); err != nil {
		log.Fatal(err)
	}
	server.Wait()
}

// before returns the error that the test wants an operation to fail with, or 0.
func (m *mount) before(op, path string) (errno syscall.Errno) {
	if syscall.Access(m.hooked, syscall.F_OK) != nil {
		return 0
	}
	if err := m.test.Call("NAS.Before", [2]string{op, path}, &errno); err != nil {
		return syscall.EIO
	}
	return errno
}

func must[T any](v T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return v
}
