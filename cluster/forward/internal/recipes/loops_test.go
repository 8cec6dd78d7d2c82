package recipes

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/nines-go/nines/election"
	"github.com/nines-go/nines/ha"
	"github.com/nines-go/nines/internal/timing"
)

// With this many loops, the chance that the hash gives one of three nodes none is below 1 in 10⁸.
const loopCount = 50

func mountLoops(app *ha.App, mux *http.ServeMux) (err error) {
	var running sync.Map
	for i := range loopCount {
		err = errors.Join(err, spread(app, fmt.Sprint(i), func(ctx context.Context, _ *election.Lock) {
			running.Store(i, nil)
			defer running.Delete(i)
			<-ctx.Done()
		}))
	}
	mux.HandleFunc("/loops", func(w http.ResponseWriter, _ *http.Request) {
		for i := range running.Range {
			fmt.Fprintln(w, i)
		}
	})
	return err
}

func TestLoops(t *testing.T) {
	g := startRig(t, "loops")
	isSpread := func() bool {
		var all []string
		for _, n := range g.nodes {
			if n.Exited() {
				continue
			}
			status, text := call("GET", "http://"+n.Addr+"/loops", "")
			if status != http.StatusOK || text == "" {
				return false
			}
			all = append(all, strings.Fields(text)...)
		}
		slices.Sort(all)
		return len(all) == loopCount && len(slices.Compact(all)) == loopCount
	}
	g.killAndRoll(func(string) { timing.Eventually(t, isSpread, "each loop runs once, and each node has some") })
}
