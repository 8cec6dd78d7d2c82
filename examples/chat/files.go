package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/nines-go/nines/examples/chat/internal/settings"
	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/internal/cli"
)

const filesUsage = `usage: chat files copy [-verify] [-dry-run] [-delete] [-delete-most] FROM TO
       chat files check [-read-only] [STORE]

FROM, TO and STORE are each a directory, or a configuration file: the store of its FileSettings, without regard to NINES_… variables. A dash, or no
STORE, is the store of the variables alone.

  copy    copies every file that TO lacks. It deletes nothing without -delete, and can be interrupted and run again.
          Copy while the servers run, stop them, copy again with -delete, and start them with the new settings.
          If FROM lacks most files of TO, as it does when it is not mounted, -delete fails and changes nothing.
  check   writes, reads and deletes a small file, then reads all other files and verifies their checksums

Both commands continue past a file that they cannot handle, such as a link to a folder. They name the first 100 such files and exit with status 1.

`

func files(ctx context.Context, args []string, out io.Writer) int {
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	defer stop()

	command := ""
	if len(args) > 0 {
		command = args[0]
		args = args[1:]
	}

	switch command {
	case "copy":
		return copyFiles(ctx, args, out)
	case "check":
		return checkFiles(ctx, args, out)
	case "help", "-h", "-help", "--help":
		fmt.Fprint(out, filesUsage)
		return 0
	}

	fmt.Fprint(os.Stderr, filesUsage)
	return cli.ExitUsage
}

// arguments parses flags and other arguments in any order, and returns the latter. If the command
// must end, after help or a usage error, ok is false and code is the exit status.
func arguments(flags *flag.FlagSet, args []string, least, most int) (rest []string, code int, ok bool) {
	flags.Usage = func() {
		fmt.Fprint(flags.Output(), filesUsage)
		flags.PrintDefaults()
	}

	for {
		err := flags.Parse(args)
		if errors.Is(err, flag.ErrHelp) {
			return nil, 0, false
		}
		if err != nil {
			return nil, cli.ExitUsage, false
		}

		args = flags.Args()
		if len(args) == 0 {
			break
		}
		rest = append(rest, args[0])
		args = args[1:]
	}

	if len(rest) < least || len(rest) > most {
		fmt.Fprintf(os.Stderr, "chat files %s takes %d stores and got %d: see chat files -h\n", flags.Name(), most, len(rest))
		return nil, cli.ExitUsage, false
	}
	return rest, 0, true
}

// openFiles opens the store that an argument names: a directory, a configuration file, or "-" for
// the environment alone.
func openFiles(ctx context.Context, name string, readOnly bool) (*filestore.Store, error) {
	log := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
	if name == "-" {
		return settings.Source{Env: os.Environ()}.OpenFiles(ctx, log, readOnly)
	}

	info, err := os.Stat(name)
	if err != nil {
		return nil, fmt.Errorf("%q cannot be opened (%w): give a directory, or a configuration file with FileSettings", name, withoutPath(err))
	}
	if !info.IsDir() {
		return settings.Source{Path: name}.OpenFiles(ctx, log, readOnly)
	}

	cfg := settings.Default()
	cfg.FileSettings.Directory = name
	return settings.Source{Default: &cfg}.OpenFiles(ctx, log, readOnly)
}

// withoutPath removes the operation and the path from an error of the file system.
func withoutPath(err error) error {
	if p, ok := errors.AsType[*fs.PathError](err); ok {
		return p.Err
	}
	return err
}

func copyFiles(ctx context.Context, args []string, out io.Writer) int {
	flags := flag.NewFlagSet("copy", flag.ContinueOnError)
	verify := flags.Bool("verify", false, "read back what was written and compare it")
	dry := flags.Bool("dry-run", false, "write nothing, and report how much there is to copy")
	remove := flags.Bool("delete", false, "delete the files that only TO has")
	most := flags.Bool("delete-most", false, "with -delete, delete them even if they are most of TO")
	stores, code, ok := arguments(flags, args, 2, 2)
	if !ok {
		return code
	}

	from, err := openFiles(ctx, stores[0], true)
	if err != nil {
		return program.Complain(err)
	}
	defer from.Close()

	to, err := openFiles(ctx, stores[1], false)
	if err != nil {
		return program.Complain(err)
	}
	defer to.Close()

	bar := newBar(os.Stderr)
	p, err := filestore.Copy(ctx, from, to, &filestore.CopyOptions{NoVerify: !*verify, DryRun: *dry, Delete: *remove, DeleteMost: *most, Progress: bar.show})
	bar.end()

	verb := "copied"
	if *dry {
		verb = "to copy"
	}
	fmt.Fprintf(out, "%d files %s, %d there already, %d failed, in %s\n", p.Copied, verb, p.Skipped, p.Failed, p.Elapsed.Round(time.Millisecond))
	switch {
	case p.Extra == 0:
	case !*remove:
		fmt.Fprintf(out, "%d files are only in %s: to finish a migration, copy with -delete\n", p.Extra, stores[1])
	case *dry || err != nil:
		fmt.Fprintf(out, "%d files to delete\n", p.Extra)
	default:
		fmt.Fprintf(out, "%d files deleted\n", p.Extra)
	}

	if ctx.Err() != nil {
		return program.Complain(errors.New("interrupted: run the same command again to resume"))
	}
	if err != nil {
		return program.Complain(errors.New(strings.Replace(err.Error(), "set CopyOptions.DeleteMost", "add -delete-most", 1)))
	}
	return 0
}

func checkFiles(ctx context.Context, args []string, out io.Writer) int {
	flags := flag.NewFlagSet("check", flag.ContinueOnError)
	readOnly := flags.Bool("read-only", false, "write nothing, as for a backup or a snapshot")
	stores, code, ok := arguments(flags, args, 0, 1)
	if !ok {
		return code
	}

	s, err := openFiles(ctx, append(stores, "-")[0], *readOnly)
	if err != nil {
		return program.Complain(err)
	}
	defer s.Close()
	if err := s.Check(ctx); err != nil {
		return program.Complain(err)
	}

	bar := newBar(os.Stderr)
	p, err := filestore.Verify(ctx, s, &filestore.CopyOptions{Progress: bar.show})
	bar.end()
	fmt.Fprintf(out, "%d files with %s read in %s: %d whole, %d without a checksum, %d damaged\n",
		p.Objects, size(p.Bytes), p.Elapsed.Round(time.Millisecond), p.Copied, p.Skipped, p.Failed)

	if ctx.Err() != nil {
		return program.Complain(errors.New("interrupted: not all files were read"))
	}
	if err != nil {
		return program.Complain(err)
	}
	return 0
}

// bar shows the progress of a command on a terminal. Elsewhere it prints nothing.
type bar struct {
	out      *os.File
	terminal bool
	width    int // of the last line
}

func newBar(out *os.File) *bar {
	info, err := out.Stat()
	return &bar{out: out, terminal: err == nil && info.Mode()&os.ModeCharDevice != 0}
}

func (b *bar) show(p filestore.CopyProgress) {
	if !b.terminal {
		return
	}
	line := progressLine(p)
	fmt.Fprintf(b.out, "\r%-*s", b.width, line)
	b.width = len([]rune(line))
}

func (b *bar) end() {
	if b.terminal {
		fmt.Fprintln(b.out)
	}
}

const barWidth = 30

func progressLine(p filestore.CopyProgress) string {
	part := 0.0
	if p.TotalBytes > 0 {
		part = float64(p.Bytes) / float64(p.TotalBytes)
	} else if p.TotalObjects > 0 {
		part = float64(p.Objects) / float64(p.TotalObjects)
	}
	full := int(part * barWidth)

	more := "+"
	left := ""
	if p.Counted {
		more = ""
		if seconds := p.Elapsed.Seconds(); part > 0 && part < 1 && seconds >= 1 {
			left = ", " + time.Duration(seconds*(1-part)/part*float64(time.Second)).Round(time.Second).String() + " left"
		}
	}

	speed := float64(p.Bytes) / max(p.Elapsed.Seconds(), 0.001)
	return fmt.Sprintf("[%s%s] %3.0f %%  %d of %d%s files  %s of %s%s  %s/s%s", strings.Repeat("█", full), strings.Repeat("·", barWidth-full), 100*part,
		p.Objects, p.TotalObjects, more, size(p.Bytes), size(p.TotalBytes), more, size(int64(speed)), left)
}

// size formats a number of bytes with a binary unit.
func size(n int64) string {
	f := float64(n)
	unit := 0
	for ; f >= 1024 && unit < 4; unit++ {
		f /= 1024
	}
	if unit == 0 {
		return fmt.Sprintf("%d B", n)
	}
	return fmt.Sprintf("%.1f %s", f, [...]string{"B", "KiB", "MiB", "GiB", "TiB"}[unit])
}
