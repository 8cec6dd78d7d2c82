package haprom_test

import (
	"net/http"

	"github.com/nines-go/nines/ha"
	"github.com/nines-go/nines/ha/haprom"
)

func ExampleHandler() {
	var app *ha.App // from ha.Open
	http.Handle("GET /metrics", haprom.Handler(app))
}
