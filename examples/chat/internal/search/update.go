package search

import (
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/nines-go/nines/examples/chat/internal/store"
)

// settleTime is the age of a message at which all messages with lower numbers are committed.
const settleTime = time.Minute

// Update creates the index if it is missing, and adds the messages after its checkpoint. It calls
// progress after each batch. It may be interrupted and repeated, also by several servers at once.
func (x *Index) Update(ctx context.Context, progress func(indexed int) error) error {
	stored, err := x.engine.checkpoint(ctx)
	if errors.Is(err, errNoIndex) {
		err = x.engine.create(ctx)
	}
	x.observe(ctx, err)
	if err != nil {
		return err
	}

	after, err := x.confirm(ctx, stored)
	if err != nil {
		return err
	}
	restarted := after != stored.Seq

	// Younger messages are added too, but the checkpoint stays before them.
	settled := time.Now().Add(-settleTime).UnixMilli()
	total := 0
	advancing := true
	for {
		list, err := x.store.Since(ctx, after, time.UnixMilli(math.MaxInt64), x.batch)
		if err != nil {
			return err
		}
		if err := x.add(ctx, list); err != nil {
			return err
		}

		var next checkpoint
		for _, m := range list {
			advancing = advancing && m.At < settled
			if advancing {
				next = checkpoint{m.Seq, m.ID}
			}
			after = m.Seq
		}
		if next.Seq > 0 {
			if err := x.engine.saveCheckpoint(ctx, next); err != nil {
				return err
			}
		}

		total += len(list)
		if err := progress(total); err != nil {
			return err
		}
		if len(list) < x.batch {
			break
		}
	}

	// Retention prunes the index itself, unless the engine was down or an earlier release ran it.
	oldest, err := x.engine.search(ctx, object{"size": 1, "sort": object{"seq": "asc"}})
	if err != nil {
		return err
	}
	gone, err := x.deleted(ctx, oldest)
	if err != nil || (len(gone) == 0 && !restarted) {
		return err
	}
	return x.Prune(ctx)
}

// confirm returns the checkpoint's number if the master has its message, and otherwise 0. A
// database that was restored or has failed over gives out numbers again.
func (x *Index) confirm(ctx context.Context, c checkpoint) (int64, error) {
	m, err := x.store.MessageUpTo(ctx, c.Seq)
	if errors.Is(err, store.ErrNotFound) || (err == nil && (checkpoint{m.Seq, m.ID}) != c) {
		return 0, nil
	}
	return c.Seq, err
}

// add indexes messages, each with the users who may read its room.
func (x *Index) add(ctx context.Context, list []store.Message) error {
	readers := map[string][]string{}
	documents := make([]document, len(list))
	for i, m := range list {
		if _, known := readers[m.Room]; !known {
			switch room, err := x.store.Room(ctx, m.Room); {
			case errors.Is(err, store.ErrNotFound):
				readers[m.Room] = nil
			case err != nil:
				return err
			case room.Direct:
				readers[m.Room] = []string{room.One, room.Two}
			default:
				readers[m.Room] = []string{everyone}
			}
		}

		documents[i] = document{m.ID, m.Seq, m.Room, readers[m.Room], m.Text}
	}
	return x.engine.write(ctx, documents, nil)
}

// Prune removes the messages that the database does not have from the index.
func (x *Index) Prune(ctx context.Context) error {
	stored, err := x.engine.checkpoint(ctx)
	x.observe(ctx, err)
	if errors.Is(err, errNoIndex) {
		return nil
	} else if err != nil {
		return err
	}

	seq, err := x.confirm(ctx, stored)
	if err != nil {
		return err
	}

	// Up to the checkpoint the index lacks nothing, so the counts show how much there is to remove.
	// Retention deletes the oldest messages, which lets the scan end early.
	complete := object{"range": object{"seq": object{"lte": seq}}}
	indexed, err := x.engine.search(ctx, object{"query": complete, "size": 0, "track_total_hits": true})
	if err != nil {
		return err
	}
	kept, err := x.store.CountUpTo(ctx, seq)
	if err != nil {
		return err
	}

	if err := x.prune(ctx, complete, indexed.Total.Value-kept); err != nil {
		return err
	}
	return x.prune(ctx, object{"range": object{"seq": object{"gt": seq}}}, math.MaxInt64)
}

// prune scans the matches of a query, oldest first, until it has removed surplus of them.
func (x *Index) prune(ctx context.Context, query object, surplus int64) error {
	request := object{"query": query, "size": x.batch, "sort": []string{"seq", "id"}}
	for surplus > 0 {
		page, err := x.engine.search(ctx, request)
		if err != nil || len(page.Hits) == 0 {
			return err
		}

		gone, err := x.deleted(ctx, page)
		if err != nil {
			return err
		}
		if err := x.engine.write(ctx, nil, gone); err != nil {
			return err
		}

		surplus -= int64(len(gone))
		request["search_after"] = page.Hits[len(page.Hits)-1].Sort
	}
	return nil
}

// deleted returns the IDs of the hits that the master does not have.
func (x *Index) deleted(ctx context.Context, h hits) ([]string, error) {
	existing, err := x.store.Existing(ctx, h.ids())
	return slices.DeleteFunc(h.ids(), func(id string) bool { return slices.Contains(existing, id) }), err
}
