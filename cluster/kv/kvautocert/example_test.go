package kvautocert_test

import (
	"context"
	"database/sql"
	"fmt"
	"log"

	"golang.org/x/crypto/acme/autocert"
	_ "modernc.org/sqlite"

	"github.com/nines-go/nines"
	"github.com/nines-go/nines/cluster/kv"
	"github.com/nines-go/nines/cluster/kv/kvautocert"
)

func ExampleNew() {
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

	// Each node has its own Manager, and finds what the others have stored.
	a := &autocert.Manager{Cache: kvautocert.New(values)}
	b := &autocert.Manager{Cache: kvautocert.New(values)}
	err = a.Cache.Put(ctx, "app.example.com", []byte("the certificate"))
	if err != nil {
		log.Fatal(err)
	}
	data, err := b.Cache.Get(ctx, "app.example.com")
	fmt.Println(string(data), err)
	// Output: the certificate <nil>
}
