package settings

import (
	"fmt"
	"strings"
)

// ExportFormat names the format of export files: "jsonl", which is the default, or "csv".
type ExportFormat string

// IsCSV reports whether the format is CSV.
func (f ExportFormat) IsCSV() bool { return strings.EqualFold(string(f), "csv") }

// Unused keeps the setting out of the configuration's hash while exports are written as earlier
// releases write them.
func (f ExportFormat) Unused() bool { return !f.IsCSV() }

// CheckFormat returns an error if exports are enabled in a format that this server does not write.
// Validate does not call it, because earlier releases ignored the setting, and a server that they
// have exported from must still start.
func (m MessageExportSettings) CheckFormat() error {
	f := m.ExportFormat
	if !m.EnableExport || f == "" || f.IsCSV() || strings.EqualFold(string(f), "jsonl") {
		return nil
	}
	return fmt.Errorf(`MessageExportSettings.ExportFormat %q is not a format that this server writes: use "jsonl" or "csv"`, f)
}
