package console

import (
	"encoding/json"
	"time"
)

// Status is the state of the cluster, as served at status.json. Every Level in it is "green",
// "amber" or "red".
type Status struct {
	Schema       int          `json:"schema"` // 1; it changes only if a field changes its meaning
	At           time.Time    `json:"at"`
	Node         string       `json:"node"` // ID of the responding node
	Verdict      Verdict      `json:"verdict"`
	Nodes        []NodeStatus `json:"nodes"` // sorted by name
	AllowActions bool         `json:"allow_actions"`

	// These report whether the responding node shows logs, settings and the job browser.
	Logs     bool `json:"logs"`
	Settings bool `json:"settings"`
	Jobs     bool `json:"jobs"`

	former map[string]string // the formerNames of all nodes
}

// Verdict is the worst problem of any node with its remedy, or the number of healthy nodes. A
// database that is unreachable comes before all other problems.
type Verdict struct {
	Level string `json:"level"`
	Text  string `json:"text"`
}

// NodeStatus is a member as the responding node sees it, with the member's own report.
type NodeStatus struct {
	ID            string `json:"id"`
	Name          string `json:"name"`
	Addr          string `json:"addr"`
	Zone          string `json:"zone,omitempty"`
	Version       string `json:"version"`
	SchemaVersion int    `json:"schema_version"`
	// a result of [cluster.Node.Fate], such as "alive"
	State       string            `json:"state"`
	Level       string            `json:"level"` // the worst of its reasons and cards
	Reasons     []Reason          `json:"reasons"`
	Self        bool              `json:"self"` // it is the responding node
	Started     time.Time         `json:"started"`
	LastSeen    time.Time         `json:"last_seen"`
	ClockOffset float64           `json:"clock_offset_seconds"`
	Draining    bool              `json:"draining"`
	Tags        map[string]string `json:"tags,omitempty"`
	Worker      bool              `json:"worker,omitempty"` // it takes no requests from clients
	// Outage reports that the member's problems probably follow from a database that is unreachable.
	Outage bool `json:"outage,omitempty"`

	// The member reports these itself. If it does not respond, they are empty and Error says why.
	Cards    []CardStatus `json:"cards"`
	LogLevel string       `json:"log_level,omitempty"`
	Ready    *bool        `json:"ready,omitempty"`
	// absent if the member's version does not report links
	Links []Link `json:"links,omitempty"`
	Error string `json:"error,omitempty"`
}

// Stats decodes the metrics of the named card into v, and reports whether the node sent any.
func (n NodeStatus) Stats(card string, v any) bool {
	for _, c := range n.Cards {
		if c.Name == card {
			return string(c.Stats) != "null" && json.Unmarshal(c.Stats, v) == nil
		}
	}
	return false
}

// Reason is a problem of a member.
type Reason struct {
	Code   string `json:"code"` // stable, such as [cluster.CodeUnreachable]
	Level  string `json:"level"`
	Text   string `json:"text"`
	Remedy string `json:"remedy,omitempty"`
}

// Link is a node's connection to a peer.
type Link struct {
	Peer string  `json:"peer"` // the peer's ID
	Up   bool    `json:"up"`
	RTT  float64 `json:"rtt_seconds"` // 0 until it is measured
	// Database reports that the link goes through the SQL database instead of the network.
	Database bool `json:"database,omitempty"`
	// DatabaseReason says why such a link is not direct. It may be empty.
	DatabaseReason string `json:"database_reason,omitempty"`
	// Relayed reports that the link goes through a third node.
	Relayed bool `json:"relayed,omitempty"`
}

// CardStatus is the state of a [Card] on one node.
type CardStatus struct {
	Name   string `json:"name"`
	Level  string `json:"level"`
	Error  string `json:"error,omitempty"`
	Remedy string `json:"remedy,omitempty"`
	Outage bool   `json:"outage,omitempty"` // its check cannot reach the database
	// Stats is the result of Card.Stats. Field names are in snake case, and a duration is a number
	// of seconds whose name ends in "_seconds".
	Stats   json.RawMessage `json:"stats"`
	Actions []ActionInfo    `json:"actions,omitempty"`
}

// ActionInfo describes an [Action].
type ActionInfo struct {
	Name  string `json:"name"`
	Every bool   `json:"every"`
	Ask   string `json:"ask,omitempty"`
}
