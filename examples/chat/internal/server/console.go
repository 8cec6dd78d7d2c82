package server

import (
	"context"
	"strings"

	"github.com/nines-go/nines/cluster/console"
	"github.com/nines-go/nines/examples/chat/internal/settings"
)

// newConsole makes the operator's page. The commands of the program are clients of the same API.
func (s *Server) newConsole() (*console.Handler, error) {
	var work []console.Action
	for name, run := range s.work.Actions() {
		ask := "name of the schedule"
		if strings.HasSuffix(name, "job") {
			ask = "ID of the job"
		}
		work = append(work, console.Action{Name: name, Ask: ask, Run: run})
	}
	cards := []console.Card{
		console.Of("database", s.db.Stats, s.db.Check, console.Action{Name: "recycle connections", Every: true,
			Run: func(ctx context.Context, _ string) error { return s.db.Recycle(ctx) }},
			console.Action{Name: "fail over", Ask: "part of the replica's address; nothing: the one that has most", Run: s.failOver}),
		console.Of("leader", s.lead.Stats, s.lead.Check, console.Action{Name: "resign",
			Run: func(ctx context.Context, _ string) error { return s.lead.Resign(ctx) }}).WithReadiness(console.Advisory),
		console.Of("sockets", s.hub.Stats, s.hub.Check),
		console.Of("outbox", s.outbox.Stats, s.outbox.Check),
		console.Of("jobs", s.work.Stats, s.work.Check, work...).WithReadiness(console.Advisory),
		console.Of("files", s.files.Stats, s.proof.Check),
		s.extensionCard(),
		console.Of("configuration", s.config.Stats, s.checkSettings, console.Action{Name: "reload", Every: true,
			Run: func(ctx context.Context, _ string) error { return s.reload(ctx) }}),
		console.Of("chat", s.figures, s.check, console.Action{Name: "drain", Ask: "how long it serves on until proxies have noticed, 3s", Run: s.drain}).
			WithReadiness(console.Required),
	}
	if !s.cfg.ClusterSettings.Enable {
		cards = append(cards, console.Card{Name: "standalone", Check: s.checkAlone, Readiness: console.Advisory})
	}
	return console.New(console.Config{
		Node: s.node, Logs: s.logs, Settings: s.config.Settings, Secrets: func() []string { return settings.Secrets(s.config) }, Logger: s.log,
		AllowActions: s.opts.Demo || s.cfg.ServiceSettings.AdminToken != "",
		Authorize:    s.authorizeAdmin, AuthorizeHealth: s.authorizeHealth,
		Cards: cards,
	})
}
