package outbox

import (
	"cmp"
	"context"
	"slices"
	"time"
)

const (
	// turnTopics is the most topics that share one batch.
	turnTopics = batchSize / 2
	// fewTopics is the most topics for which a query for each is cheaper than a filter.
	fewTopics = 8
)

// A scheduler chooses the rows of each batch of a relay pass. A pass begins with the oldest rows,
// which takes one query. If there are more than a batch, the topics take turns instead: a batch
// then has the same share of rows from each, until none of them fills its share.
type scheduler struct {
	timeout time.Duration // for a query

	topics []string // those of the pass, sorted; empty for all

	backlog bool   // the pass has found more than a batch
	inTurn  bool   // the next batch is shared among topics
	from    string // the first name to consider for that batch
	limit   int    // rows to list for it; 0 for batchSize
	large   bool   // the last list had large rows, so payloads are read separately
}

// next returns the listing for the next batch.
func (s *scheduler) next(ctx context.Context, t table, except []string) (listing, error) {
	l := listing{topics: s.topics, except: except, maxSize: smallRow, bulk: s.backlog}
	if s.large {
		l.maxSize = 0
	}
	if !s.inTurn && (len(s.topics) == 0 || len(s.topics) > fewTopics) {
		return l, nil
	}
	turn, err := s.topicsFrom(ctx, t, s.from)
	if err == nil && len(turn) < turnTopics && s.from != "" {
		var first []string
		first, err = s.topicsFrom(ctx, t, "")
		first = slices.DeleteFunc(first, func(topic string) bool { return topic >= s.from })
		turn = append(turn, first[:min(len(first), turnTopics-len(turn))]...)
	}
	s.from = ""
	if len(turn) == turnTopics {
		s.from = turn[len(turn)-1] + "\x00"
	}
	turn = slices.DeleteFunc(turn, func(topic string) bool { return slices.Contains(except, topic) })
	if len(turn) > 0 {
		l.topics = turn
		l.quota = max(2, cmp.Or(s.limit, batchSize)/len(turn))
	}
	return l, err
}

func (s *scheduler) topicsFrom(ctx context.Context, t table, from string) ([]string, error) {
	if len(s.topics) == 0 {
		ctx, cancel := context.WithTimeout(ctx, s.timeout)
		defer cancel()
		return t.pendingTopics(ctx, from, turnTopics)
	}
	i, _ := slices.BinarySearch(s.topics, from)
	return slices.Clone(s.topics[i:min(len(s.topics), i+turnTopics)]), nil
}

// choose returns the batch for the rows of a listing, and reports whether more may be pending. The
// batch has the first row of each topic, and further ones while their payload fits into a page.
// Rows for which skip is true are left out.
func (s *scheduler) choose(l listing, rows []row, skip func(row) bool) (batch []row, more bool) {
	full := l.quota == 0 && len(rows) == batchSize
	if full && !s.backlog { // Other topics may be waiting behind these rows.
		s.backlog = true
		s.inTurn = true
		s.large = slices.ContainsFunc(rows, row.isLarge)
		return nil, true
	}
	listed := map[string]int{}
	kept := map[string]int{}
	for _, r := range rows {
		listed[r.topic]++
		full = full || listed[r.topic] == l.quota
		if !skip(r) {
			r.rank = kept[r.topic]
			kept[r.topic]++
			batch = append(batch, r)
		}
	}
	slices.SortStableFunc(batch, func(a, b row) int { return cmp.Or(a.rank-b.rank, a.size-b.size) })
	size := 0
	deferred := map[string]bool{}
	batch = slices.DeleteFunc(batch, func(r row) bool {
		if r.rank > 0 && (deferred[r.topic] || size+r.size > pageBytes) {
			deferred[r.topic] = true
			return true
		}
		size += r.size
		return false
	})
	// MySQL reads a value to measure it, so a list must not be much longer than its batch.
	if len(deferred) > 0 {
		s.limit = min(2*len(batch), batchSize)
	} else {
		s.limit = min(2*s.limit, batchSize)
	}
	s.large = slices.ContainsFunc(rows, row.isLarge)
	s.inTurn = full || len(deferred) > 0
	s.backlog = s.backlog || s.inTurn
	// A turn does not show that other topics are done, so the pass ends with the oldest rows.
	return batch, s.inTurn || (l.quota > 0 && (len(s.topics) == 0 || len(s.topics) > fewTopics))
}
