package cacheprom_test

import (
	"fmt"
	"log"
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/nines-go/nines/cluster"
	"github.com/nines-go/nines/cluster/cache"
	"github.com/nines-go/nines/cluster/cache/cacheprom"
)

func ExampleNewInvalidatorCollector() {
	node, err := cluster.New(cluster.Config{Single: true})
	if err != nil {
		log.Fatal(err)
	}
	var users sync.Map
	inv, err := cache.NewInvalidator(cache.InvalidatorConfig{Node: node, Name: "users", Flush: users.Clear})
	if err != nil {
		log.Fatal(err)
	}

	registry := prometheus.NewRegistry()
	registry.MustRegister(cacheprom.NewInvalidatorCollector(inv, nil))
	families, err := registry.Gather()
	if err != nil {
		log.Fatal(err)
	}
	for _, family := range families {
		if family.GetName() == "nines_cache_invalidations_sent_total" {
			fmt.Println(family.GetName(), family.GetMetric()[0].GetCounter().GetValue())
		}
	}
	// Output: nines_cache_invalidations_sent_total 0
}
