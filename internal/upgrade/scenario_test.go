package upgrade_test

import (
	"encoding/json"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/internal/lab"
)

// scenario runs steps of the fixture that share a working directory and the servers in flags.
type scenario struct {
	t     *testing.T
	dir   string
	flags []string
}

func newScenario(t *testing.T, flags ...string) scenario {
	needBuilds(t)
	return scenario{t, lab.Dir(t), flags}
}

func (s scenario) start(v *version, step string) *process {
	s.t.Helper()
	return v.start(s.t, s.dir, step, slices.Concat([]string{v.fixture}, s.flags, []string{step})...)
}

func (s scenario) run(v *version, step string) string {
	s.t.Helper()
	return s.start(v, step).wait()
}

// roundTrip returns a test that runs the four steps of a stored format.
func roundTrip(format string) func(scenario) {
	return func(s scenario) {
		s.run(release, format+"/write")
		s.run(release, format+"/read")
		s.run(current, format+"/read")
		s.run(current, format+"/update")
		s.run(release, format+"/reread")
		s.run(current, format+"/reread")
	}
}

func onEachDatabase(t *testing.T, test func(scenario)) {
	t.Parallel()
	for name, open := range lab.Databases() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			driver, dsn := open(t)
			test(newScenario(t, "-driver", driver, "-dsn", dsn))
		})
	}
}

func onEachFileStore(t *testing.T, test func(scenario)) {
	t.Parallel()
	t.Run("directory", func(t *testing.T) { test(newScenario(t)) })
	for name, open := range lab.ObjectStores() {
		t.Run(name, func(t *testing.T) {
			server := open(t)
			test(newScenario(t, "-s3", string(toJSON(t, object{
				"Endpoint": server.Endpoint(), "Bucket": server.Bucket(),
				"AccessKey": server.AccessKey, "SecretKey": server.SecretKey,
			}))))
		})
	}
}

// object is a JSON object.
type object = map[string]any

func toJSON(t require.TestingT, value any) []byte {
	text, err := json.Marshal(value)
	require.NoError(t, err)
	return text
}
