package console_test

import (
	"context"
	"net/http"
	"testing"

	"github.com/nines-go/nines/cluster/console"
	"github.com/nines-go/nines/ha"
	"github.com/nines-go/nines/ha/hatest"
)

// Nodes with the default store of package ha exchange no probes, so the page must not claim any.
func TestDefaultStoreInBrowser(t *testing.T) {
	t.Parallel()
	browse := browser(t)
	c := hatest.Start(t, 2, func(ctx context.Context, app *ha.App) (http.Handler, error) {
		_, err := app.Files(ctx, nil)
		return app.Console(console.Config{Authorize: admitAll}), err
	}, nil)
	browse("defaultstore.mjs", "URL="+c.Nodes[0].URL+"/ha/")
}
