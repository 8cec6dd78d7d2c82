package server

import (
	"cmp"
	"context"
	"fmt"

	"github.com/nines-go/nines/examples/chat/internal/search"
	"github.com/nines-go/nines/jobs"
)

// openSearch sets up the search engine, if it is on and its settings can be used.
func (s *Server) openSearch() {
	c := s.cfg.ElasticsearchSettings
	if err := c.Check(); err != nil {
		s.degrade("search", err, "searches use SQL until you change the setting and restart")
	} else if c.EnableIndexing {
		s.search = search.New(c, s.store, s.log)
	}
}

// index adds the new text files to the database's index, and the new messages to the engine's.
func (s *Server) index(ctx context.Context, job *jobs.Job[searchIndex]) error {
	files := s.indexFiles(ctx, job)
	if s.search == nil {
		return files
	}
	err := s.search.Update(ctx, func(indexed int) error {
		return job.Progress(ctx, 100, fmt.Sprintf("%d messages indexed", indexed))
	})
	return cmp.Or(err, files) // Joining would let a warning about a file prevent the retry.
}

// pruneSearch removes deleted messages from the engine.
func (s *Server) pruneSearch(ctx context.Context) error {
	if s.search == nil {
		return nil
	}
	return s.search.Prune(ctx)
}
