package dbrouter_test

//lint:file-ignore SA1019 the deprecated interfaces are under test

import (
	"context"
	"database/sql/driver"
	"errors"
	"go/ast"
	"go/parser"
	"go/token"
	"io"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/dbrouter"
	"github.com/nines-go/nines/dbrouter/dbroutertest"
)

// A wrapper hides the optional interfaces that it does not know. When this test fails, forward the
// new one in package sqlconn and in db_conn.go, and then list it here.
func TestDriverInterfacesAreKnown(t *testing.T) {
	t.Parallel()
	known := strings.Fields(`
		Driver DriverContext Connector Result Tx ValueConverter Valuer
		Conn ConnBeginTx ConnPrepareContext Execer ExecerContext Queryer QueryerContext
		NamedValueChecker Pinger SessionResetter Validator
		Stmt StmtExecContext StmtQueryContext ColumnConverter
		Rows RowsColumnScanner RowsNextResultSet RowsColumnTypeDatabaseTypeName RowsColumnTypeLength
		RowsColumnTypeNullable RowsColumnTypePrecisionScale RowsColumnTypeScanType`)
	out, err := exec.Command("go", "list", "-f", `{{.Dir}}{{range .GoFiles}}{{"\n"}}{{.}}{{end}}`, "database/sql/driver").Output()
	require.NoError(t, err)
	lines := strings.Split(strings.TrimSpace(string(out)), "\n")
	var found []string
	for _, name := range lines[1:] {
		file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(lines[0], name), nil, 0)
		require.NoError(t, err)
		for node := range ast.Preorder(file) {
			if spec, ok := node.(*ast.TypeSpec); ok && spec.Name.IsExported() {
				if _, ok := spec.Type.(*ast.InterfaceType); ok {
					found = append(found, spec.Name.Name)
				}
			}
		}
	}
	require.Contains(t, found, "Pinger")
	for _, name := range found {
		assert.Contains(t, known, name, "database/sql/driver has a new interface")
	}
}

// oldConn imitates a driver that has only the deprecated interfaces, on a simulated server.
type oldConn struct{ driver.Conn }

func (c oldConn) Query(query string, _ []driver.Value) (driver.Rows, error) {
	return c.Conn.(driver.QueryerContext).QueryContext(context.Background(), query, nil)
}

func (c oldConn) Exec(query string, _ []driver.Value) (driver.Result, error) {
	if query == "DIRECT" {
		return driver.RowsAffected(7), nil
	}
	return c.Conn.(driver.ExecerContext).ExecContext(context.Background(), query, nil)
}

func (c oldConn) Prepare(string) (driver.Stmt, error) { return lengthStmt{}, nil }

// lengthStmt takes a []string, which only its converter accepts, and reports its length.
type lengthStmt struct{}

func (lengthStmt) Close() error                                { return nil }
func (lengthStmt) NumInput() int                               { return 1 }
func (s lengthStmt) ColumnConverter(int) driver.ValueConverter { return s }
func (lengthStmt) Query([]driver.Value) (driver.Rows, error)   { return nil, io.ErrNoProgress }

func (lengthStmt) ConvertValue(v any) (driver.Value, error) {
	if list, ok := v.([]string); ok {
		return int64(len(list)), nil
	}
	return nil, errors.New("not a list")
}

func (lengthStmt) Exec(args []driver.Value) (driver.Result, error) {
	return driver.RowsAffected(args[0].(int64)), nil
}

// wrappedConnector applies wrap to each connection.
type wrappedConnector struct {
	driver.Connector
	wrap func(driver.Conn) driver.Conn
}

func (c wrappedConnector) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := c.Connector.Connect(ctx)
	if err != nil {
		return nil, err
	}
	return c.wrap(conn), nil
}

func wrapConns(wrap func(driver.Conn) driver.Conn) func(*dbrouter.Config) {
	return func(cfg *dbrouter.Config) {
		base := cfg.Connector
		cfg.DriverName = "pgx"
		cfg.Connector = func(dsn string) (driver.Connector, error) {
			c, err := base(dsn)
			return wrappedConnector{c, wrap}, err
		}
	}
}

func TestDeprecatedInterfacesAreForwarded(t *testing.T) {
	fake(t, 0, wrapConns(func(c driver.Conn) driver.Conn { return oldConn{c} }), func(t *testing.T, _ *dbroutertest.Cluster, r *dbrouter.Router) {
		tx, err := r.DB().Begin()
		require.NoError(t, err)
		defer tx.Rollback()
		require.NoError(t, tx.QueryRow("SELECT 1").Scan(new(int), new(int)))
		res, err := tx.Exec("DIRECT")
		require.NoError(t, err)
		n, _ := res.RowsAffected()
		require.EqualValues(t, 7, n)
		st, err := tx.Prepare("LENGTH")
		require.NoError(t, err)
		res, err = st.Exec([]string{"a", "b"})
		require.NoError(t, err)
		n, _ = res.RowsAffected()
		require.EqualValues(t, 2, n)
	})
}
