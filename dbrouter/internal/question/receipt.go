package question

import "fmt"

// The statements about the receipts of transactions. Those that each transaction needs have their values in their text, which are letters and digits:
// with arguments lib/pq and go-sql-driver/mysql would take another round trip.
const (
	// Receipts is the name of the table.
	Receipts = "nines_receipts"
	// HasReceipts fails where the table is missing.
	HasReceipts = "SELECT id, number, used_at FROM " + Receipts + " WHERE 1 = 0"
	// OldReceipts lists the rows that nobody will ask for.
	OldReceipts = "SELECT id FROM " + Receipts + " WHERE " + old + " LIMIT 10000"
	// DeleteReceipt deletes one of them, unless it has been used since.
	DeleteReceipt = "DELETE FROM " + Receipts + " WHERE id = ? AND " + old

	old = "used_at < now() - INTERVAL '7' DAY"
)

// WriteReceipt locks a row until the transaction ends, and raises its number.
func WriteReceipt(dialect, id string, number int64) string {
	conflict := "ON CONFLICT (id) DO UPDATE SET"
	if dialect == "mysql" {
		conflict = "ON DUPLICATE KEY UPDATE"
	}
	return fmt.Sprintf("INSERT INTO %[1]s (id, number, used_at) VALUES ('%[2]s', %[3]d, now()) %[4]s number = GREATEST(%[1]s.number, %[3]d), used_at = now()",
		Receipts, id, number, conflict)
}

// ReadReceipt asks for the number of a row as it is now, whatever the snapshot.
func ReadReceipt(id string) string {
	return fmt.Sprintf("SELECT number FROM %s WHERE id = '%s' FOR UPDATE", Receipts, id)
}
