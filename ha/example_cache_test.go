package ha_test

import (
	"context"
	"fmt"
	"log"

	"github.com/nines-go/nines/cluster/cache"
	"github.com/nines-go/nines/ha"
)

// Each node loads a name when it first needs it, and a change removes the entry on every node.
func ExampleCache() {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	app, cleanUp := openExampleApp(ctx) // calls ha.Open
	defer cleanUp()

	database := map[string]string{"7": "Ann"}
	names, err := ha.Cache(app, cache.Config[string]{
		Name: "names",
		Load: func(_ context.Context, id string) (string, error) { return database[id], nil },
	})
	if err != nil {
		log.Fatal(err)
	}

	app.Add(func(ctx context.Context) error { // stands for the program's requests
		defer stop()
		fmt.Println(names.Get(ctx, "7"))

		database["7"] = "Anne"
		if err := names.Invalidate(ctx, "7"); err != nil { // after the commit
			return err
		}
		fmt.Println(names.Get(ctx, "7"))
		return nil
	})
	if err := app.Serve(ctx, nil); err != nil {
		log.Fatal(err)
	}
	// Output:
	// Ann <nil>
	// Anne <nil>
}
