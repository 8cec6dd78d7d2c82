// Command chat is the library's reference server: a small chat that keeps running when any one
// server dies.
//
// It is also the operator's tool. Most commands call the console of a running server; README.md
// lists them.
//
// The exit status is 0 for success or green, 1 for failure or amber, 2 for a usage error or red,
// and 3 if no server could be reached.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"

	"github.com/nines-go/nines/cluster"
	"github.com/nines-go/nines/examples/chat/internal/demo"
	"github.com/nines-go/nines/examples/chat/internal/server"
	"github.com/nines-go/nines/examples/chat/internal/settings"
	"github.com/nines-go/nines/internal/nearest"
)

// Exit statuses.
const (
	exitDone = iota
	exitFailed
	exitUsage
	exitUnreachable
)

// command is what stands behind a word of the command line: it runs, or has commands of its own.
type command struct {
	name, summary string
	run           func(ctx context.Context, args []string, out io.Writer) int
	sub           []command
}

func commands() []command {
	return []command{
		{name: "demo", summary: "run three servers on this machine, with keys that inject faults", run: func(ctx context.Context, args []string, _ io.Writer) int { return demo.Main(ctx, args) }},
		{name: "serve", summary: "run one server", run: serve},
		{name: "status", summary: "show the health of the cluster", run: status},
		{name: "nodes", summary: "list the servers", run: nodes},
		{name: "leader", summary: "show the leader as each server sees it", run: leader},
		{name: "db", summary: "show the databases as each server sees them", run: databases, sub: databaseCommands()},
		{name: "jobs", summary: "list the schedules and their last results", run: schedules, sub: jobCommands()},
		{name: "ws", summary: "show WebSocket metrics", run: sockets},
		{name: "files", summary: "show the file store as each server sees it", run: fileStores, sub: []command{
			{name: "copy", summary: "copy every file to another store", run: fileCommand("copy")},
			{name: "check", summary: "read every file and verify its checksum", run: fileCommand("check")},
		}},
		{name: "extension", summary: "manage page extensions", run: extensions, sub: extensionCommands()},
		{name: "user", summary: "list, deactivate and activate users, and reset passwords", run: listUsers, sub: userCommands()},
		{name: "config", summary: "check, compare and reload configurations", sub: configCommands()},
		{name: "drain", summary: "take a server out of service before it is stopped", run: drain},
		{name: "forget", summary: "stop reporting a server that is down and will not return", run: forget},
		{name: "doctor", summary: "check ports, clocks, databases, files and limits", run: examine},
		{name: "bundle", summary: "save diagnostics from all servers in one zip file", run: bundle},
		{name: "schema", summary: "print or apply the database migrations", sub: schemaCommands()},
		{name: "keygen", summary: "generate a key for ClusterSettings.EncryptionKeys", run: keygen},
		{name: "version", summary: "print the version", run: version},
	}
}

func main() { os.Exit(dispatch(context.Background(), "chat", command{sub: commands()}, os.Args[1:])) }

// dispatch finds the command that args begin with below c, whose own name is called.
func dispatch(ctx context.Context, called string, c command, args []string) int {
	word := ""
	if len(args) > 0 {
		word = args[0]
	}
	if word == "-version" || word == "--version" {
		word = "version"
	}
	if i := slices.IndexFunc(c.sub, func(s command) bool { return s.name == word }); i >= 0 {
		return dispatch(ctx, called+" "+word, c.sub[i], args[1:])
	}
	wantsHelp := slices.Contains([]string{"help", "-h", "-help", "--help"}, word)
	switch {
	case c.run != nil && (len(c.sub) == 0 || word == "" || strings.HasPrefix(word, "-") && !wantsHelp):
		return c.run(ctx, args, os.Stdout)
	case wantsHelp:
		usage(os.Stdout, called, c)
		return exitDone
	case word != "":
		fmt.Fprintf(os.Stderr, "%s: there is no command %q", called, word)
		if best := nearest.Name(word, names(c.sub)); best != "" {
			fmt.Fprintf(os.Stderr, ": did you mean %s?", best)
		}
		fmt.Fprintln(os.Stderr)
	}
	usage(os.Stderr, called, c)
	return exitUsage
}

func names(list []command) (names []string) {
	for _, c := range list {
		names = append(names, c.name)
	}
	return names
}

func usage(w io.Writer, called string, c command) {
	fmt.Fprintf(w, "usage: %s COMMAND [flags]\n\n", called)
	width := 9
	for _, s := range c.sub {
		width = max(width, len(s.name))
	}
	for _, s := range c.sub {
		fmt.Fprintf(w, "  %-*s %s\n", width, s.name, s.summary)
	}
	if c.run != nil {
		fmt.Fprintf(w, "\n%s alone: %s\n", called, c.summary)
	}
	fmt.Fprintf(w, "\n%s COMMAND -h shows the flags of a command.\n", called)
}

// parse reads flags and other arguments, in any order. takes names the arguments: "NAME" must be
// there, "[NAME]" may be, "FILE…" is one or more. It reports false with the exit status when that
// is all.
func parse(flags *flag.FlagSet, args []string, takes ...string) (rest []string, code int, ok bool) {
	called := "chat " + flags.Name()
	flags.SetOutput(io.Discard) // it would say the same with less help
	for {
		err := flags.Parse(args)
		if errors.Is(err, flag.ErrHelp) {
			fmt.Println("usage: " + strings.Join(append([]string{called, "[flags]"}, takes...), " "))
			flags.SetOutput(os.Stdout)
			flags.PrintDefaults()
			return nil, exitDone, false
		}
		if err != nil {
			text := err.Error()
			if name, unknown := strings.CutPrefix(text, "flag provided but not defined: -"); unknown {
				var known []string
				flags.VisitAll(func(f *flag.Flag) { known = append(known, f.Name) })
				if best := nearest.Name(strings.TrimPrefix(name, "-"), known); best != "" {
					text += ": did you mean -" + best + "?"
				}
			}
			fmt.Fprintf(os.Stderr, "%s: %s (%s -h shows them)\n", called, text, called)
			return nil, exitUsage, false
		}
		if args = flags.Args(); len(args) == 0 {
			break
		}
		rest, args = append(rest, args[0]), args[1:]
	}
	least, most := 0, len(takes)
	for _, t := range takes {
		if !strings.HasPrefix(t, "[") {
			least++
		}
		if strings.Contains(t, "…") {
			most = len(rest)
		}
	}
	switch {
	case len(rest) > most:
		fmt.Fprintf(os.Stderr, "%s takes no argument %q: see %s -h\n", called, rest[most], called)
	case len(rest) < least:
		fmt.Fprintf(os.Stderr, "%s needs %s: see %s -h\n", called, takes[len(rest)], called)
	default:
		return rest, exitDone, true
	}
	return nil, exitUsage, false
}

func serve(ctx context.Context, args []string, _ io.Writer) int {
	flags := flag.NewFlagSet("serve", flag.ContinueOnError)
	path := flags.String("config", "", "JSON configuration `file`; NINES_… variables override it")
	if _, code, ok := parse(flags, args); !ok {
		return code
	}
	hangup := make(chan os.Signal, 1)
	signal.Notify(hangup, syscall.SIGHUP)
	term, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(term, stop) // a second signal kills
	if err := server.Run(ctx, term.Done(), settings.Source{Path: *path, Env: os.Environ()}, server.Options{Reload: hangup}); err != nil {
		return complain(err)
	}
	return exitDone
}

// complain writes each fault on a line of its own.
func complain(err error) int {
	lines := slices.DeleteFunc(strings.Split(err.Error(), "\n"), func(l string) bool { return strings.TrimSpace(l) == "" })
	for _, line := range lines {
		fmt.Fprintln(os.Stderr, "chat:", line)
	}
	return exitFailed
}

func keygen(_ context.Context, args []string, out io.Writer) int {
	if _, code, ok := parse(flag.NewFlagSet("keygen", flag.ContinueOnError), args); !ok {
		return code
	}
	fmt.Fprintln(out, cluster.FormatKey(cluster.NewKey()))
	return exitDone
}
