package sock

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestPrivateFieldOfResponseIsReadable(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		status, ok := unwrap(w).status()
		assert.True(t, ok, "adapt writers.status to this Go release")
		assert.Zero(t, status)
		w.WriteHeader(http.StatusSwitchingProtocols)
		status, _ = unwrap(w).status()
		assert.EqualValues(t, http.StatusSwitchingProtocols, status)
	}))
	defer server.Close()
	res, err := server.Client().Get(server.URL)
	require.NoError(t, err)
	res.Body.Close()
}
