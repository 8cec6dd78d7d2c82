package kvprom_test

import (
	"context"
	"database/sql"
	"fmt"
	"log"

	"github.com/prometheus/client_golang/prometheus"
	_ "modernc.org/sqlite"

	"github.com/nines-go/nines"
	"github.com/nines-go/nines/cluster/kv"
	"github.com/nines-go/nines/cluster/kv/kvprom"
)

func ExampleNewCollector() {
	ctx := context.Background()
	plain, err := sql.Open("sqlite", ":memory:")
	if err != nil {
		log.Fatal(err)
	}
	defer plain.Close()
	plain.SetMaxOpenConns(1) // each connection would get its own database
	db, err := nines.WrapDB(ctx, plain)
	if err != nil {
		log.Fatal(err)
	}
	values, err := kv.Open(ctx, kv.Config{DB: db})
	if err != nil {
		log.Fatal(err)
	}
	err = values.Set(ctx, "theme", []byte("dark"), 0)
	if err != nil {
		log.Fatal(err)
	}

	registry := prometheus.NewRegistry()
	registry.MustRegister(kvprom.NewCollector(values, nil))
	families, err := registry.Gather()
	if err != nil {
		log.Fatal(err)
	}
	for _, family := range families {
		if family.GetName() == "nines_kv_writes_total" {
			fmt.Println(family.GetName(), family.GetMetric()[0].GetCounter().GetValue())
		}
	}
	// Output: nines_kv_writes_total 1
}
