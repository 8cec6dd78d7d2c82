package main

import (
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/nines-go/nines/jobs"
	"github.com/nines-go/nines/jobs/jobspgx"
	"github.com/nines-go/nines/wsfanout/outbox/outboxpgx"
)

// ticketsTopic is the topic on which pages receive new and changed tickets.
const ticketsTopic = "tickets"

// teams has the names of the rows of the table duty.
var teams = []string{"billing", "support"}

// A ticket is a row of the table tickets, and also the JSON that pages receive.
type ticket struct {
	ID                         int64
	Team, Title, Author, Agent string
	Notified                   bool
}

// notifyArgs are the arguments of the job that notifies an agent of a new ticket.
type notifyArgs struct{ Ticket ticket }

func (notifyArgs) Kind() string { return "notify-agent" }

// listTickets responds with the newest 100 tickets.
func (d *desk) listTickets(w http.ResponseWriter, r *http.Request, _ string) error {
	const query = `SELECT id, team, title, author, agent, notified FROM tickets ORDER BY id DESC LIMIT 100`
	rows, _ := d.pool.Query(r.Context(), query) // CollectRows returns its error.
	tickets, err := pgx.CollectRows(rows, pgx.RowToStructByName[ticket])
	if err != nil {
		return err
	}

	w.Header().Set("Content-Type", "application/json")
	return json.NewEncoder(w).Encode(tickets)
}

// openTicket commits a ticket together with its job and its message, so no crash can separate them.
func (d *desk) openTicket(w http.ResponseWriter, r *http.Request, user string) (err error) {
	ctx := r.Context()
	t := ticket{Team: r.PostFormValue("team"), Title: r.PostFormValue("title"), Author: user}
	if !slices.Contains(teams, t.Team) || !isText(t.Title, 200) {
		http.Error(w, "Choose a team, and enter a title of up to 200 characters.", http.StatusBadRequest)
		return nil
	}

	// The cache is read before the transaction begins, because a miss needs a connection of its
	// own. Inside the transaction, it could wait forever for a full pool.
	if t.Agent, err = d.onDuty.Get(ctx, t.Team); err != nil {
		return err
	}

	return pgx.BeginFunc(ctx, d.pool, func(tx pgx.Tx) error {
		const insert = `INSERT INTO tickets (team, title, author, agent) VALUES ($1, $2, $3, $4) RETURNING id`
		if err := tx.QueryRow(ctx, insert, t.Team, t.Title, t.Author, t.Agent).Scan(&t.ID); err != nil {
			return err
		}
		if _, err := jobspgx.Enqueue(ctx, d.runner, tx, notifyArgs{t}, nil); err != nil {
			return err
		}
		return d.publish(ctx, tx, t)
	})
}

// notifyAgent mails a ticket's agent, and may run on any node. A crash can repeat the mail. The
// transaction commits only once, because it also completes the job.
func (d *desk) notifyAgent(ctx context.Context, job *jobs.Job[notifyArgs]) error {
	t := job.Args.Ticket
	if err := d.mail(ctx, t); err != nil {
		return err
	}
	t.Notified = true

	return pgx.BeginFunc(ctx, d.pool, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, `UPDATE tickets SET notified = true WHERE id = $1`, t.ID); err != nil {
			return err
		}
		if err := d.publish(ctx, tx, t); err != nil {
			return err
		}
		return jobspgx.Complete(ctx, job, tx)
	})
}

// publish sends a ticket to the pages on all nodes, if tx commits.
func (d *desk) publish(ctx context.Context, tx pgx.Tx, t ticket) error {
	data, err := json.Marshal(t)
	if err != nil {
		return err
	}
	return outboxpgx.Publish(ctx, d.outbox, tx, ticketsTopic, data, nil)
}

// takeDuty gives a team's next tickets to the user.
func (d *desk) takeDuty(w http.ResponseWriter, r *http.Request, user string) error {
	team := r.PostFormValue("team")
	if !slices.Contains(teams, team) {
		http.Error(w, "Choose a team.", http.StatusBadRequest)
		return nil
	}

	// A client that leaves between the next two calls must not leave the old agent in the caches.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), 10*time.Second)
	defer cancel()

	if _, err := d.pool.Exec(ctx, `UPDATE duty SET agent = $1 WHERE team = $2`, user, team); err != nil {
		return err
	}

	// The invalidation follows the commit. Before it, a node could load the old agent again.
	return d.onDuty.Invalidate(ctx, team)
}

// loadAgent loads a team's entry of the cache onDuty.
func (d *desk) loadAgent(ctx context.Context, team string) (agent string, err error) {
	err = d.pool.QueryRow(ctx, `SELECT agent FROM duty WHERE team = $1`, team).Scan(&agent)
	return agent, err
}
