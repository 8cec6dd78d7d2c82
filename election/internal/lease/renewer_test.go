package lease

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestAcquisitionsYieldToLateRenewals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &Contender{pool: t}
		key := renewerKey{pool: t}
		w, _ := renewers.join(key, func() (*renewer, error) { return newRenewer(), nil })
		defer renewers.leave(key, func() {})
		setDue := func(in time.Duration) {
			w.mu.Lock()
			defer w.mu.Unlock()
			w.nextDue = time.Now().Add(in)
		}
		waited := func() time.Duration {
			began := time.Now()
			c.awaitLateRenewals(t.Context())
			return time.Since(began).Round(100 * time.Millisecond)
		}
		setDue(-time.Second)
		for range manyGrants {
			require.Zero(t, waited(), "few mutexes are not the cause of a delay")
			w.renewals[&Grant{}] = nil
		}
		require.Equal(t, baseTTL, waited())
		time.AfterFunc(time.Second, func() { setDue(time.Second) })
		require.Equal(t, time.Second, waited())
		require.Zero(t, waited())
	})
}
