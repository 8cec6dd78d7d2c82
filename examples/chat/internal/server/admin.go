package server

import (
	"context"
	"fmt"
	"net/http"
	"strconv"

	"github.com/nines-go/nines/cluster"
	"github.com/nines-go/nines/examples/chat/internal/api"
	"github.com/nines-go/nines/jobs"
)

// adminHandler serves the console, and the additional routes that the operator's commands use.
func (s *Server) adminHandler() http.Handler {
	cluster.HandleJSON(s.node, doctorTopic, func(ctx context.Context, _ string, _ struct{}) ([]Finding, error) { return s.examine(ctx), nil })
	cluster.HandleJSON(s.node, mastersTopic, s.reportMasters)

	mux := http.NewServeMux()
	mux.HandleFunc("GET /admin/ha/doctor.json", func(w http.ResponseWriter, r *http.Request) { api.Reply(w, http.StatusOK, s.examineAll(r.Context())) })
	mux.HandleFunc("GET /admin/ha/jobs.json", s.jobHistory)
	mux.Handle("POST /admin/ha/extensions", s.api.SameOrigin(http.HandlerFunc(s.api.InstallExtension)))
	mux.Handle("POST /admin/ha/reports", s.api.SameOrigin(s.withReports(s.createReport)))
	mux.Handle("GET /admin/ha/reports/{name}", s.withReports(s.serveReport))
	mux.Handle("/admin/ha/", s.cancelAtShutdown(redirectDrains(s.tryEdits(s.page))))
	return s.admin(mux)
}

const maxHistory = 1000

// jobHistory lists the newest jobs, or only those of ?schedule=. The default of ?limit= is 20.
func (s *Server) jobHistory(w http.ResponseWriter, r *http.Request) {
	limit := 20
	if text := r.URL.Query().Get("limit"); text != "" {
		var err error
		if limit, err = strconv.Atoi(text); err != nil || limit < 1 || limit > maxHistory {
			api.Fail(w, http.StatusBadRequest, fmt.Sprintf("limit %q is not a number from 1 to %d", text, maxHistory))
			return
		}
	}

	list := []jobs.Info{}
	for info, err := range s.work.List(r.Context(), jobs.Filter{Schedule: r.URL.Query().Get("schedule"), Limit: limit}) {
		if err != nil {
			s.api.Broken(w, r, err)
			return
		}
		if s.cfg.ServiceSettings.ConsoleProtectData { // as the console does
			info.Args = ""
			info.Output = ""
			info.Metadata = nil
			info.UniqueKey = ""
			info.LimitKey = ""
			info.OrderKey = ""
			info.Tenant = ""
		}
		list = append(list, info)
	}
	api.Reply(w, http.StatusOK, list)
}
