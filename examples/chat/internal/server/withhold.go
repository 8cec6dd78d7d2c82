package server

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/nines-go/nines/cluster"
)

const withheld = "(requires the admin token)"

// privateFields name the strings in the status routes that are data sources, paths, or messages
// that can quote them.
var privateFields = []string{"address", "server", "master", "path", "error", "last_error", "fault", "reason", "note"}

// withholdingWriter removes settings from the responses of the status routes. Each Write must be
// one JSON document or one server-sent event; anything else fails and is not sent.
type withholdingWriter struct{ http.ResponseWriter }

func (w withholdingWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func (w withholdingWriter) Write(b []byte) (int, error) {
	text, isEvent := bytes.CutPrefix(b, []byte("data: "))
	dec := json.NewDecoder(bytes.NewReader(text))
	dec.UseNumber()
	var doc any
	if err := dec.Decode(&doc); err != nil {
		return 0, err
	}

	removed := withhold(doc)
	status, _ := doc.(map[string]any)
	if verdict, ok := status["verdict"].(map[string]any); ok {
		status["logs"] = false
		status["settings"] = false
		status["jobs"] = false
		status["allow_actions"] = false
		for _, message := range removed { // the verdict repeats the worst one
			if subject, _, found := strings.Cut(fmt.Sprint(verdict["text"]), message); found {
				verdict["text"] = subject + withheld
			}
		}
	}

	var out bytes.Buffer
	enc := json.NewEncoder(&out)
	format := "%s"
	if isEvent {
		format = "data: %s\n"
	} else if bytes.HasPrefix(b, []byte("{\n")) { // scripts may search the text, so keep its layout
		enc.SetIndent("", "  ")
	}

	if err := enc.Encode(doc); err != nil {
		return 0, err
	}
	if _, err := fmt.Fprintf(w.ResponseWriter, format, &out); err != nil {
		return 0, err
	}
	return len(b), nil
}

// withhold replaces the private strings in decoded JSON and returns them, longest first.
func withhold(v any) (removed []string) {
	switch v := v.(type) {
	case []any:
		for _, element := range v {
			removed = append(removed, withhold(element)...)
		}
	case map[string]any:
		for field, value := range v {
			if text, _ := value.(string); text != "" && isPrivate(v, field) {
				v[field] = withheld
				removed = append(removed, text)
			}
			removed = append(removed, withhold(value)...)
		}
	}
	slices.SortFunc(removed, func(a, b string) int { return len(b) - len(a) })
	return removed
}

func isPrivate(object map[string]any, field string) bool {
	switch {
	case object["name"] == "sockets", object["name"] == "chat":
		return false // these cards quote no settings, and rolling updates wait on their messages
	case field == "text": // of a doctor's finding or a node's reason
		return object["area"] == "database" || object["area"] == "files" ||
			strings.HasPrefix(fmt.Sprint(object[field]), cluster.CodeDiscovery) // quotes a database error
	}
	return slices.Contains(privateFields, strings.ToLower(field))
}
