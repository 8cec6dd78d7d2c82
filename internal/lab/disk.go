package lab

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

// A Disk is a small file system that holds the data of one server.
type Disk struct {
	t      testing.TB
	filler string
}

// OwnDisk restarts server i on a Disk. It needs the right to mount.
func (c *PostgresCluster) OwnDisk(i int) *Disk {
	c.t.Helper()
	disk := moveToDisk(c.t, c.nodes[i].dir, c.nodes[i].kill)
	c.Start(i)
	return disk
}

// OwnDisk restarts server i on a Disk. It needs the right to mount.
func (c *MySQLCluster) OwnDisk(i int) *Disk {
	c.t.Helper()
	disk := moveToDisk(c.t, c.nodes[i].dir, c.nodes[i].kill)
	c.Start(i)
	return disk
}

func moveToDisk(t testing.TB, dir string, kill func()) *Disk {
	t.Helper()
	kill()
	saved := dir + ".saved"
	if err := errors.Join(os.Rename(dir, saved), os.Mkdir(dir, 0o700)); err != nil {
		t.Fatalf("lab: %v", err)
	}
	Need(t, "the right to mount", run(nil, "mount", "-t", "tmpfs", "-o", "size=320m", "nines-lab", dir))
	t.Cleanup(func() {
		kill()
		_ = run(nil, "umount", "-l", dir)
	})
	// With holes in its files, a server could not even overwrite a page on a full disk.
	err := run(nil, "cp", "-a", "--sparse=never", saved+"/.", dir)
	// guard.sh unmounts a directory that has this file.
	marker := filepath.Join(dir, "own-disk")
	if err := errors.Join(err, os.WriteFile(marker, nil, 0o644), os.RemoveAll(saved)); err != nil {
		t.Fatalf("lab: %v", err)
	}
	return &Disk{t, filepath.Join(dir, "filler")}
}

// Fill takes all free space.
func (d *Disk) Fill() {
	d.t.Helper()
	file, err := os.Create(d.filler)
	for block := make([]byte, 1<<20); err == nil; {
		_, err = file.Write(block)
	}
	_ = file.Close()
	if !errors.Is(err, syscall.ENOSPC) {
		d.t.Fatalf("lab: fill a disk: %v", err)
	}
}

// Free returns the space that Fill has taken.
func (d *Disk) Free() {
	d.t.Helper()
	if err := os.Remove(d.filler); err != nil {
		d.t.Fatalf("lab: %v", err)
	}
}
