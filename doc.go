// Package nines takes a one-process server to several nodes, using only the SQL database and the
// file storage that it already has. Most programs start with package
// [github.com/nines-go/nines/ha], which connects the library's parts with one call. For a program
// that connects them itself, [Run] runs them together with an HTTP server:
//
//	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
//	defer stop()
//	db, err := dbrouter.Open(ctx, dbrouter.Config{DriverName: "pgx", DataSource: dsn, MaxOpenConns: 16})
//	...
//	node, err := cluster.New(cluster.Config{
//		ClusterName: "app", Discovery: cluster.SQLDiscovery(db.Master()), Keys: [][]byte{key},
//	})
//	...
//	runner, err := jobs.New(jobs.Config{DB: db.Master(), Cluster: node})
//	...
//	return nines.Run(ctx, nines.Config{
//		Server: &http.Server{Addr: ":8080", Handler: mux},
//		Parts:  []any{db, node, runner},
//	})
//
// Each of the six packages can be used alone:
//
//   - cluster finds the other nodes, detects their failures and carries messages between them.
//   - election picks a leader and fences its transactions.
//   - dbrouter sends writes to the master database and reads to healthy replicas.
//   - wsfanout delivers messages in order to WebSocket clients on all nodes.
//   - filestore keeps files in the database, a shared directory or an S3 bucket.
//   - jobs runs one-off and recurring jobs on any node.
//
// They do not import each other, and this package imports none of them. Each declares small
// interfaces for what it needs, and [WrapDB] adapts a plain *sql.DB to those interfaces.
//
// Start with the [tutorial], or with the guide for [existing applications] if you use a router or
// an ORM. The command examples/minichat is a small chat on package ha, and examples/embed wires all
// six packages by hand.
//
// [tutorial]: https://github.com/nines-go/nines/blob/main/docs/tutorial.md
// [existing applications]: https://github.com/nines-go/nines/blob/main/docs/existing-apps.md
package nines
