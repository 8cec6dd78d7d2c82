package cluster_test

import (
	"context"
	"log"

	"github.com/nines-go/nines/cluster"
)

// This node opens no port. It finds its peers and talks to them through the database.
func ExampleSQLLinks() {
	var db cluster.DB // a *sqlx.DB, a *dbrouter.Master or the result of nines.WrapDB
	var key []byte    // the same on all nodes
	node, err := cluster.New(cluster.Config{
		ClusterName: "shop",
		Keys:        [][]byte{key},
		Discovery:   cluster.SQLDiscovery(db),
		SQLLinks:    &cluster.SQLLinks{DB: db, Only: true},
	})
	if err != nil {
		log.Fatal(err)
	}
	log.Print(node.Run(context.Background()))
}
