package sqlstore_test

import (
	"context"
	"database/sql"
	"fmt"
	"log"

	"github.com/nines-go/nines"
	"github.com/nines-go/nines/filestore/sqlstore"
)

func Example() {
	ctx := context.Background()
	pool, err := sql.Open("postgres", "postgres://app@localhost/app")
	if err != nil {
		log.Fatal(err)
	}
	pool.SetMaxOpenConns(16)
	pool.SetMaxIdleConns(16)

	db, err := nines.WrapDB(ctx, pool)
	if err != nil {
		log.Fatal(err)
	}
	store, err := sqlstore.Open(ctx, sqlstore.Config{DB: db})
	if err != nil {
		log.Fatal(err)
	}
	defer store.Close()

	o, err := store.WriteFile(ctx, "notes/today.txt", []byte("hello"), nil)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(o.Size)
}
