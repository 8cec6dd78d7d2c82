package connbudget_test

import (
	"database/sql"
	"testing"

	"github.com/jmoiron/sqlx"
	_ "github.com/lib/pq"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/internal/connbudget"
)

func TestHandlesOfOnePoolShareItsBudget(t *testing.T) {
	db, err := sql.Open("postgres", "") // never connects
	require.NoError(t, err)
	defer db.Close()
	db.SetMaxOpenConns(2)
	release, err := connbudget.Reserve(sqlx.NewDb(db, "postgres"))
	require.NoError(t, err)
	other := struct {
		*sql.DB
		Incomparable []int
	}{DB: db}
	_, err = connbudget.Reserve(other)
	require.ErrorContains(t, err, "MaxOpenConns is 2")
	release()
	release, err = connbudget.Reserve(other)
	require.NoError(t, err)
	release()
}
