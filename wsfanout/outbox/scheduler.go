package outbox

import (
	"cmp"
	"context"
	"slices"
	"time"
)

const (
	// maxBatchTopics is the most topics that share one batch.
	maxBatchTopics = batchSize / 2
	// fewTopics is the most topics for which a query for each is cheaper than a filter.
	fewTopics = 8
)

// A scheduler chooses the rows of each batch of a relay pass. A pass begins with the oldest rows,
// which takes one query. If there are more than a batch, the topics are served in rotation instead:
// a batch then has the same share of rows from each, until none of them fills its share.
type scheduler struct {
	timeout time.Duration // for a query

	topics []string // those of the pass, sorted; empty for all

	backlog bool   // the pass has found more than a batch
	shared  bool   // the next batch is shared among topics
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
	if !s.shared && s.hasManyTopics() {
		return l, nil
	}

	// Take the topics from s.from on, and wrap around to the first name if there is room for more.
	topics, err := s.topicsFrom(ctx, t, s.from)
	if err == nil && len(topics) < maxBatchTopics && s.from != "" {
		var first []string
		first, err = s.topicsFrom(ctx, t, "")
		first = slices.DeleteFunc(first, func(topic string) bool { return topic >= s.from })
		topics = append(topics, first[:min(len(first), maxBatchTopics-len(topics))]...)
	}

	s.from = ""
	if len(topics) == maxBatchTopics {
		s.from = topics[len(topics)-1] + "\x00"
	}

	topics = slices.DeleteFunc(topics, func(topic string) bool { return slices.Contains(except, topic) })
	if len(topics) > 0 {
		l.topics = topics
		l.quota = max(2, cmp.Or(s.limit, batchSize)/len(topics))
	}
	return l, err
}

// hasManyTopics reports whether the pass serves all topics, or too many for a query each.
func (s *scheduler) hasManyTopics() bool { return len(s.topics) == 0 || len(s.topics) > fewTopics }

// topicsFrom returns up to maxBatchTopics topics in order from a name on: those of the pass or, if
// it serves all topics, those that have pending rows.
func (s *scheduler) topicsFrom(ctx context.Context, t table, from string) ([]string, error) {
	if len(s.topics) == 0 {
		ctx, cancel := context.WithTimeout(ctx, s.timeout)
		defer cancel()
		return t.pendingTopics(ctx, from, maxBatchTopics)
	}
	i, _ := slices.BinarySearch(s.topics, from)
	return slices.Clone(s.topics[i:min(len(s.topics), i+maxBatchTopics)]), nil
}

// choose returns the batch for the rows of a listing, and reports whether more may be pending. The
// batch has the first row of each topic, and further ones while their payload fits into a page.
// Rows for which skip is true are left out.
func (s *scheduler) choose(l listing, rows []row, skip func(row) bool) (batch []row, more bool) {
	full := l.quota == 0 && len(rows) == batchSize
	if full && !s.backlog { // Other topics may be waiting behind these rows.
		s.backlog = true
		s.shared = true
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

	// Take the first row of each topic, then the second of each, and so on. Once a row does not
	// fit, the later rows of its topic must wait too.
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
	s.shared = full || len(deferred) > 0
	s.backlog = s.backlog || s.shared
	// A shared batch does not show that other topics are done, so the pass ends with the oldest
	// rows.
	return batch, s.shared || (l.quota > 0 && s.hasManyTopics())
}
