package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"runtime/debug"

	"github.com/nines-go/nines/internal/cli"
)

// version prints the version of the module from which the command was built.
func version(_ context.Context, args []string, out io.Writer) int {
	if _, code, ok := program.Parse(flag.NewFlagSet("version", flag.ContinueOnError), args); !ok {
		return code
	}

	built := "(devel)"
	if info, ok := debug.ReadBuildInfo(); ok && info.Main.Version != "" {
		built = info.Main.Version
	}
	fmt.Fprintln(out, "nines", built)
	return cli.ExitDone
}
