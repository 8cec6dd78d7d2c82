package main

import (
	"context"
	"crypto/rand"
	"flag"
	"fmt"
	"io"
	"net/url"
	"os"
	"strings"

	"github.com/nines-go/nines/examples/chat/internal/api"
	"github.com/nines-go/nines/internal/cli"
)

func userCommands() []cli.Command {
	return []cli.Command{
		{Name: "list", Summary: "list the users", Run: listUsers},
		changeUser("deactivate", "end a user's sessions on all servers and refuse new ones"),
		changeUser("activate", "let a deactivated user sign in again"),
		changeUser(resetPassword, "set a new password and end the user's sessions"),
		changeUser("link", "give an account to the LDAP entry of the same name"),
		changeUser("delete", "close an account for good; its name stays taken, and its messages stay"),
	}
}

const resetPassword = "reset-password"

func listUsers(ctx context.Context, args []string, out io.Writer) int {
	flags := flag.NewFlagSet("user list", flag.ContinueOnError)
	c := program.NewTarget(flags)
	asJSON := flags.Bool("json", false, "print JSON")
	if _, code, ok := program.Parse(flags, args); !ok {
		return code
	}

	all := []api.Account{}
	for after := ""; ; after = all[len(all)-1].Name {
		var page []api.Account
		if _, err := c.Request(ctx, "users?after="+url.QueryEscape(after), nil, &page); err != nil {
			return program.Failed(err)
		}
		all = append(all, page...)
		if len(page) < api.AccountPage {
			break
		}
	}

	if *asJSON {
		cli.WriteJSON(out, all)
		return cli.ExitDone
	}

	rows := [][]any{{"NAME", "SOURCE", "STATE"}}
	for _, a := range all {
		rows = append(rows, []any{a.Name, a.Source, a.State})
	}
	cli.PrintTable(out, rows)
	return cli.ExitDone
}

// changeUser returns the command for an action of api.AccountChange.
func changeUser(action, summary string) cli.Command {
	return cli.Command{
		Name:    action,
		Summary: summary,
		Run: func(ctx context.Context, args []string, out io.Writer) int {
			flags := flag.NewFlagSet("user "+action, flag.ContinueOnError)
			c := program.NewTarget(flags)
			var fromStdin bool // An argument would show the password in the list of processes.
			if action == resetPassword {
				flags.BoolVar(&fromStdin, "stdin", false, "read the password from standard input (default: generate and print one)")
			}
			rest, code, ok := program.Parse(flags, args, "NAME")
			if !ok {
				return code
			}

			change := api.AccountChange{Name: rest[0], Action: action}
			if fromStdin {
				text, err := io.ReadAll(io.LimitReader(os.Stdin, 1024)) // The server refuses far less.
				if err != nil {
					return program.Failed(fmt.Errorf("the password cannot be read: %w", err))
				}
				change.Password = strings.TrimRight(string(text), "\r\n")
			} else if action == resetPassword {
				change.Password = rand.Text()
			}

			var account api.Account
			if _, err := c.Request(ctx, "users", change, &account); err != nil {
				return program.Failed(err)
			}

			fmt.Fprintf(out, "%s is %s\n", account.Name, account.State)
			if fromStdin {
				fmt.Fprintln(out, "the password is set")
			} else if action == resetPassword {
				fmt.Fprintln(out, "new password:", change.Password)
			}
			return cli.ExitDone
		},
	}
}
