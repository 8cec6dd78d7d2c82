package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"time"
)

// Each party of a measurement is a process of its own: this program, started again with a role. A
// child prints its address on its standard output, works, prints its result or responds to
// requests, and ends when its standard input does.

const childArg = "-child"

// roles are the functions that a child may run, by name. emit prints a line for the parent.
var roles = map[string]func(arg string, emit func(any)) error{}

// addRole registers a role whose argument is a J.
func addRole[J any](name string, fn func(job J, emit func(any)) error) {
	roles[name] = func(arg string, emit func(any)) error {
		var job J
		if err := json.Unmarshal([]byte(arg), &job); err != nil {
			return err
		}
		return fn(job, emit)
	}
}

// requests are the lines of a child's standard input.
var requests = make(chan string)

// serveRequests responds to each request of the parent with the result of fn, until it fails.
func serveRequests[Q, A any](emit func(any), fn func(Q) (A, error)) error {
	for {
		var q Q
		if err := json.Unmarshal([]byte(<-requests), &q); err != nil {
			return err
		}
		a, err := fn(q)
		if err != nil {
			return err
		}
		emit(a)
	}
}

type child struct {
	cmd     *exec.Cmd
	in      io.WriteCloser
	out     *bufio.Scanner
	timeout time.Duration // of receive
}

func runChild(args []string) int {
	if len(args) != 2 || roles[args[0]] == nil {
		fmt.Fprintf(os.Stderr, "bench: no role %q\n", args)
		return 2
	}
	go func() {
		for in := bufio.NewScanner(os.Stdin); in.Scan(); {
			requests <- in.Text()
		}
		os.Exit(0) // the parent is gone
	}()
	emit := func(v any) {
		line, err := json.Marshal(v)
		if err != nil {
			panic(err)
		}
		fmt.Println(string(line))
	}
	if err := roles[args[0]](args[1], emit); err != nil {
		fmt.Fprintf(os.Stderr, "bench: %s: %v\n", args[0], err)
		return 1
	}
	return 0
}

// start runs a role with an argument.
func start(role string, arg any) (*child, error) {
	text, err := json.Marshal(arg)
	if err != nil {
		return nil, err
	}
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	return startProgram(self, childArg, role, string(text))
}

// startProgram runs a program that behaves like a role.
func startProgram(path string, args ...string) (c *child, err error) {
	c = &child{cmd: exec.Command(path, args...), timeout: 2 * time.Minute}
	c.cmd.Stderr = os.Stderr
	if c.in, err = c.cmd.StdinPipe(); err != nil {
		return nil, err
	}
	out, err := c.cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	c.out = bufio.NewScanner(out)
	return c, c.cmd.Start()
}

// receive reads the next line of the child into v.
func (c *child) receive(v any) error {
	stuck := time.AfterFunc(c.timeout, func() { c.cmd.Process.Kill() })
	defer stuck.Stop()
	if !c.out.Scan() {
		return fmt.Errorf("%s ended without a response", c.cmd.Args[1:])
	}
	return json.Unmarshal(c.out.Bytes(), v)
}

// call sends a request to the child and reads the response into v.
func (c *child) call(request, v any) error {
	if err := json.NewEncoder(c.in).Encode(request); err != nil {
		return err
	}
	return c.receive(v)
}

// end ends the child.
func (c *child) end() {
	c.in.Close()
	late := time.AfterFunc(10*time.Second, func() { c.cmd.Process.Kill() })
	defer late.Stop()
	c.cmd.Wait()
}

// cpu is the processor time of a child that has ended.
func (c *child) cpu() time.Duration {
	return c.cmd.ProcessState.UserTime() + c.cmd.ProcessState.SystemTime()
}

// await polls done until it returns true or fails, for half a minute at most.
func await(what string, interval time.Duration, done func() (bool, error)) error {
	for deadline := time.Now().Add(30 * time.Second); time.Now().Before(deadline); time.Sleep(interval) {
		if ok, err := done(); ok || err != nil {
			return err
		}
	}
	return fmt.Errorf("waited in vain for %s", what)
}
