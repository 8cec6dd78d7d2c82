package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/nines-go/nines/filestore/sqlstore"
)

func init() { products["sqlstore"] = sqlstoreRows }

func sqlstoreRows(b *bench) (rows []row, err error) {
	t := &labTB{}
	defer t.end()
	for kind, column := range map[string]string{"postgres": "bytea", "mysql": "longblob", "sqlite": "blob"} {
		more, failure := sqlstoreCalls(b, t, kind, column)
		rows, err = append(rows, more...), errors.Join(err, failure)
	}
	return rows, err
}

// sqlstoreCalls compares the median times of Put and Get with those of one INSERT and one SELECT of
// the whole file on the same pool. The two parties alternate call by call.
func sqlstoreCalls(b *bench, t *labTB, kind, column string) (rows []row, err error) {
	ctx := context.Background()
	db, _ := jobsDatabase(t, kind)
	store, err := sqlstore.Open(ctx, sqlstore.Config{DB: db})
	if err != nil {
		return nil, err
	}
	defer store.Close()
	if _, err := db.Exec(`CREATE TABLE bare (name varchar(64) PRIMARY KEY, content ` + column + `)`); err != nil {
		return nil, err
	}
	insert, query := db.Rebind(`INSERT INTO bare VALUES (?,?)`), db.Rebind(`SELECT content FROM bare WHERE name=?`)
	for _, size := range []int{64 << 10, 4 << 20} {
		content := make([]byte, size)
		rand.Read(content)
		calls := [2][2]func(key string) error{{
			func(key string) error { _, err := store.WriteFile(ctx, key, content, nil); return err },
			func(key string) error { _, err := db.ExecContext(ctx, insert, key, content); return err },
		}, {
			func(key string) error {
				r, _, err := store.Get(ctx, key, nil)
				if err != nil {
					return err
				}
				_, err = io.Copy(io.Discard, r)
				return errors.Join(err, r.Close())
			},
			func(key string) error { return db.QueryRowContext(ctx, query, key).Scan(new([]byte)) },
		}}
		var times [2][2][]float64
		for i, began := 0, time.Now(); i < 30 || time.Since(began) < b.length; i++ {
			key, party := fmt.Sprintf("%d/%d", size, i), i%2
			for op := range calls {
				start := time.Now()
				if err := calls[op][party](key); err != nil {
					return rows, err
				}
				times[op][party] = append(times[op][party], time.Since(start).Seconds()*1e3)
			}
		}
		for op, name := range []string{"put", "get"} {
			r := row{
				Name: fmt.Sprintf("sqlstore.%s.%dKiB.%s", name, size>>10, kind), Unit: "ms",
				Ours: median(times[op][0]), Limit: median(times[op][1]),
			}
			rows = append(rows, r.atMost(1.5, r.Limit, "the bare statement"))
		}
	}
	return rows, nil
}
