package filestoretest

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/filestore"
)

// Chaos returns many if the environment variable NINES_CHAOS is set, and few otherwise.
func Chaos(few, many int) int {
	if os.Getenv("NINES_CHAOS") != "" {
		return many
	}
	return few
}

// Prompt checks that a call returns within 100 ms after its context ends. try makes one attempt and
// returns that delay. A busy machine can slow any attempt, so Prompt fails only if all attempts
// during a minute are too slow.
func Prompt(t testing.TB, try func() time.Duration) {
	t.Helper()
	var took []time.Duration
	for began := time.Now(); len(took) < 20 || time.Since(began) < time.Minute; {
		d := try()
		if d < 100*time.Millisecond {
			return
		}
		took = append(took, d)
	}
	t.Errorf("calls went on after their context had ended, for %v", took)
}

// Race makes several processes put the same keys with IfAbsent at the same time. It checks that
// each key has exactly one winner, and that s holds the winner's content. start returns the command
// of one process, which must call Racer.
func Race(t *testing.T, s *filestore.Store, processes, keys int, start func(id string) *exec.Cmd) {
	type process struct {
		cmd *exec.Cmd
		in  io.WriteCloser
		out *bufio.Scanner
	}

	began := time.Now()
	var all []process
	for i := range processes {
		cmd := start(fmt.Sprint(i))
		cmd.Stderr = os.Stderr
		in, err := cmd.StdinPipe()
		require.NoError(t, err)
		out, err := cmd.StdoutPipe()
		require.NoError(t, err)
		require.NoError(t, cmd.Start())
		t.Cleanup(func() { _ = cmd.Process.Kill() })

		p := process{cmd, in, bufio.NewScanner(out)}
		require.True(t, p.out.Scan())
		require.Equal(t, "ready", p.out.Text())
		all = append(all, p)
	}

	won := make([]int, processes)
	started := time.Now()
	for key := range keys {
		for _, p := range all { // All processes get each key at once.
			_, err := fmt.Fprintln(p.in, key)
			require.NoError(t, err)
		}

		winners := 0
		for i, p := range all {
			require.True(t, p.out.Scan())
			if p.out.Text() == "won" {
				won[i]++
				winners++
				require.Equal(t, fmt.Sprint(i), get(t, s, raceKey(key)))
				continue
			}
			require.Equal(t, "lost", p.out.Text())
		}
		require.Equal(t, 1, winners, "winners of key %d", key)
	}

	for _, p := range all {
		require.NoError(t, p.in.Close())
		require.NoError(t, p.cmd.Wait())
	}
	t.Logf("of %d keys the processes won %d in %s, after %s to start", keys, won, time.Since(started), started.Sub(began))
}

func raceKey(i int) string { return fmt.Sprintf("race/%02d/%d", i/4%97, i) }

// Racer runs one process of Race. It talks to Race over standard input and output.
func Racer(ctx context.Context, s *filestore.Store, id string) error {
	fmt.Println("ready")
	for in := bufio.NewScanner(os.Stdin); in.Scan(); {
		var key int
		if _, err := fmt.Sscan(in.Text(), &key); err != nil {
			return err
		}
		_, err := s.Put(ctx, raceKey(key), strings.NewReader(id), &filestore.PutOptions{IfAbsent: true})
		switch {
		case err == nil:
			fmt.Println("won")
		case errors.Is(err, fs.ErrExist):
			fmt.Println("lost")
		default:
			return err
		}
	}
	return nil
}
