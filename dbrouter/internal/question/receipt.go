package question

import "fmt"

// ReceiptsName is the name of the table with the receipts of transactions.
const ReceiptsName = "nines_receipts"

// Receipts is that table with its schema: a transaction may change where a bare name leads. The statements of transactions have their values, which
// are letters and digits, in their text: with arguments lib/pq and go-sql-driver/mysql would take another round trip.
type Receipts string

// FindReceipts asks for the Receipts, and fails where the table is missing.
func FindReceipts(dialect string) string {
	schema := "(SELECT relnamespace::regnamespace FROM pg_class WHERE oid = '" + ReceiptsName + "'::regclass)"
	if dialect == "mysql" {
		schema = "'`', REPLACE(DATABASE(), '`', '``'), '`'"
	}
	return fmt.Sprintf("SELECT CONCAT(%s, '.%s') FROM (SELECT count(*) FROM %[2]s WHERE 1 = 0) AS r", schema, ReceiptsName)
}

// Write locks a row until the transaction ends, and raises its number.
func (t Receipts) Write(dialect, id string, number int64) string {
	conflict := "ON CONFLICT (id) DO UPDATE SET"
	if dialect == "mysql" {
		conflict = "ON DUPLICATE KEY UPDATE"
	}
	return fmt.Sprintf("INSERT INTO %[1]s (id, number, used_at) VALUES ('%[2]s', %[3]d, now()) %[4]s number = GREATEST(%[1]s.number, %[3]d), used_at = now()",
		t, id, number, conflict)
}

// Read asks for the number of a row as it is now, whatever the snapshot.
func (t Receipts) Read(id string) string {
	return fmt.Sprintf("SELECT number FROM %s WHERE id = '%s' FOR UPDATE", t, id)
}

const old = "used_at < now() - INTERVAL '7' DAY"

// Old lists the rows that nobody will ask for.
func (t Receipts) Old() string { return fmt.Sprintf("SELECT id FROM %s WHERE %s LIMIT 10000", t, old) }

// Delete deletes the one of them that its argument names, unless it has been used since.
func (t Receipts) Delete() string { return fmt.Sprintf("DELETE FROM %s WHERE id = ? AND %s", t, old) }
