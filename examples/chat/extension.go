package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/nines-go/nines/cluster/console"
	"github.com/nines-go/nines/internal/cli"
)

func extensionCommands() []cli.Command {
	return []cli.Command{
		{Name: "install", Summary: "install an extension on all servers; only a newer version stays enabled", Run: install},
		program.Button("extension", "enable", "enable an extension in all pages", "extensions", "enable", "ID"),
		program.Button("extension", "disable", "disable an extension without removing it", "extensions", "disable", "ID"),
		program.Button("extension", "remove", "remove an extension from all servers", "extensions", "remove", "ID"),
		{Name: "list", Summary: "list each server's extensions", Run: extensions},
	}
}

func extensions(ctx context.Context, args []string, out io.Writer) int {
	return program.Table(ctx, args, out, "extension list", "extensions", []any{"NODE", "ID", "VERSION", "STATE"}, func(_ console.Status, n console.NodeStatus) (rows [][]any) {
		var stats struct {
			Extensions []struct {
				ID, Version string
				Enabled     bool
			}
		}
		n.Stats("extensions", &stats)

		for _, e := range stats.Extensions {
			rows = append(rows, []any{n.Name, e.ID, e.Version, map[bool]string{true: "enabled", false: "disabled"}[e.Enabled]})
		}
		return rows
	})
}

func install(ctx context.Context, args []string, out io.Writer) int {
	flags := flag.NewFlagSet("extension install", flag.ContinueOnError)
	c := program.NewTarget(flags)
	rest, code, ok := program.Parse(flags, args, "PATH")
	if !ok {
		return code
	}

	bundle, err := readBundle(rest[0])
	if err != nil {
		return program.Failed(fmt.Errorf("%q cannot be read (%w): give the folder of an extension, or a tar archive of it, compressed with gzip", rest[0], err))
	}

	var e struct {
		ID, Version string
		Enabled     bool
	}
	if _, err := c.Request(ctx, "extensions", bundle, &e); err != nil {
		return program.Failed(err)
	}

	if e.Enabled {
		fmt.Fprintf(out, "%s %s is installed and enabled\n", e.ID, e.Version)
	} else {
		fmt.Fprintf(out, "%s %s is installed and disabled: chat extension enable %s\n", e.ID, e.Version, e.ID)
	}
	return cli.ExitDone
}

// readBundle reads an archive, or makes one of a folder.
func readBundle(path string) ([]byte, error) {
	info, err := os.Stat(path)
	if err != nil || !info.IsDir() {
		if err == nil {
			return os.ReadFile(path)
		}
		return nil, err
	}

	var b bytes.Buffer
	z := gzip.NewWriter(&b)
	t := tar.NewWriter(z)
	if err := t.AddFS(os.DirFS(filepath.Clean(path))); err != nil {
		return nil, err
	}
	if err := t.Close(); err != nil {
		return nil, err
	}
	if err := z.Close(); err != nil {
		return nil, err
	}
	return b.Bytes(), nil
}
