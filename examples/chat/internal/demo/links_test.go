package demo_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/examples/chat/internal/demo"
	"github.com/nines-go/nines/internal/lab"
)

func TestLinksThroughTheDatabase(t *testing.T) {
	t.Parallel()
	require.Equal(t, 2, demo.Main(t.Context(), []string{"-links", "udp"}))
	for _, links := range []string{"fallback", "sql"} {
		t.Run(links, func(t *testing.T) {
			t.Parallel()
			lab.Need(t, "a cluster of chat servers", nil)
			c, err := demo.LaunchWithLinks(t.Context(), 2, "sqlite", links)
			require.NoError(t, err)
			defer func() { require.NoError(t, c.Close()) }()
			if err := c.Key(t.Context(), "p 2"); links == "sql" {
				require.ErrorContains(t, err, "no connections to cut")
			} else {
				require.NoError(t, err)
			}
			until(t, func() string {
				req, err := http.NewRequest(http.MethodGet, c.NodeURLs()[0]+"/admin/ha/status.json", nil)
				require.NoError(t, err)
				req.Header.Set("Authorization", "Bearer "+c.Token())
				res, err := http.DefaultClient.Do(req)
				require.NoError(t, err)
				defer res.Body.Close()
				var status struct {
					Members []struct{ Member struct{ Database bool } }
				}
				require.NoError(t, json.NewDecoder(res.Body).Decode(&status))
				for _, m := range status.Members {
					if m.Member.Database {
						return ""
					}
				}
				return fmt.Sprintf("no link goes through the database: %+v", status)
			})
			settled(t, c)
		})
	}
}
