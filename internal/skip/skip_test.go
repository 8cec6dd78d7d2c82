package skip_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/internal/skip"
)

func TestLongTestIsListed(t *testing.T) {
	if os.Getenv("SKIP_CHILD") != "" {
		skip.UnlessLong(t)
		t.Fatal("the test was not skipped")
	}
	path := filepath.Join(t.TempDir(), "skipped")
	cmd := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), "SKIP_CHILD=1", "CI=true", "NINES_CHAOS=", "LAB_SKIPPED="+path)
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", out)
	list, err := os.ReadFile(path)
	require.NoError(t, err)
	require.Equal(t, "left to make chaos:\tinternal/skip.TestLongTestIsListed\n", string(list))
}
