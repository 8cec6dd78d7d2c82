package servers

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/filestore/sqlstore"
	"github.com/nines-go/nines/internal/testrig/expiringtest"
)

func TestListingReadsLargePagesOnlyOfSmallFolders(t *testing.T) {
	t.Parallel()
	db := expiringtest.SQLite(t)
	var pages atomic.Int64
	s := openWith(t, sqlstore.Config{DB: observed{db, func(_ context.Context, query string) {
		if strings.Contains(query, "ORDER BY name LIMIT ?") {
			pages.Add(1)
		}
	}}})

	for prefix, c := range map[string]struct{ folders, pages int }{"small": {100, 2}, "large": {3, 4}} {
		expiringtest.Exec(t, db, fmt.Sprintf(`WITH RECURSIVE seq(i) AS (SELECT 0 UNION ALL SELECT i+1 FROM seq WHERE i<999)
			INSERT INTO nines_files (name,version,size,sha256,modified_us,attributes)
			SELECT CAST('%s/'||(i%%%d)||'/'||i AS blob),'v',0,'',0,'type=' FROM seq`, prefix, c.folders))

		pages.Store(0)
		folders := 0
		for _, err := range s.List(t.Context(), prefix+"/", "/") {
			require.NoError(t, err)
			folders++
		}
		require.Equal(t, c.folders, folders)
		require.EqualValues(t, c.pages, pages.Load())
	}
}
