package ratelimitprom_test

import (
	"context"
	"database/sql"
	"fmt"
	"log"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	_ "modernc.org/sqlite"

	"github.com/nines-go/nines"
	"github.com/nines-go/nines/cluster/ratelimit"
	"github.com/nines-go/nines/cluster/ratelimit/ratelimitprom"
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
	limiter, err := ratelimit.Open(ctx, ratelimit.Config{DB: db})
	if err != nil {
		log.Fatal(err)
	}
	_, err = limiter.Allow(ctx, ratelimit.Limit{Key: "export ann", Max: 5, Interval: time.Hour})
	if err != nil {
		log.Fatal(err)
	}

	registry := prometheus.NewRegistry()
	registry.MustRegister(ratelimitprom.NewCollector(limiter, nil))
	families, err := registry.Gather()
	if err != nil {
		log.Fatal(err)
	}
	for _, family := range families {
		if family.GetName() == "nines_ratelimit_keys" {
			fmt.Println(family.GetName(), family.GetMetric()[0].GetGauge().GetValue())
		}
	}
	// Output: nines_ratelimit_keys 1
}
