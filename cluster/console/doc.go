// Package console serves a cluster's operator page and health probes. Any node shows the state of
// all nodes, with the cause and remedy of each problem. The page needs no build step and loads
// nothing from other sites. It keeps no history; use the Prometheus collectors for that and for
// alerts.
//
//	parts := []any{router, node, leader, hub, runner} // the list for nines.Run
//	h, err := console.New(console.Config{Parts: parts, Authorize: console.RequireToken(token)})
//	...
//	mux.Handle("/admin/ha/", h)
//	mux.Handle("/readyz", h.Health())
//
// Each part gets a view with its metrics, health check and actions, and a job runner gets a job
// browser. [Card] adds the program's own components, and [Client] calls a console from a script.
// The [console guide] has the details.
//
// Create one Handler on each node, all with the same token. Scripts send it as a bearer token;
// browsers sign in on the page or with the link from [SignInURL]. To show logs, wrap the program's
// slog.Handler with [NewLogs].
//
// # Routes
//
// The Handler works at any prefix, stripped or not.
//
//	(the page)     an overview, and a view for each package
//	status.json    the state of all nodes, as a Status
//	events         the same as server-sent events, once a second
//	settings.json  the settings of all nodes, with their sources
//	history.json   membership events as each node saw them
//	logs.json      recent records; ?node=ID ?level=WARN ?limit=200 ?after=ID:seq
//	joblist.json   jobs, newest first; ?state= ?kind= ?queue= ?schedule= ?batch= ?id= ?before=
//	job.json       one job with its arguments and errors; ?id=
//	jobchange      POST {"verb": "retry", "cancel" or "delete", "ids" or "states": [...]}
//	list.json      a page of a part's list; ?card= ?list= ?of= ?find= ?after= ?limit= ?node=
//	settingschange POST previews or saves a change of settings, if Config.EditSettings is set
//	session        POST {"token": TOKEN} signs a browser in; DELETE signs it out
//	action         POST runs an action of a card
//	level          POST sets the log level of one node or all, optionally for a limited time
//	forget         POST {"node": ID} removes a member that will not come back
//	bundle         POST returns a zip of each node's status, settings, logs, goroutines and versions
//
// # Guarantees
//
// Nodes query each other over the cluster's links and need not know each other's HTTP addresses.
// The page reports where their views disagree.
//
// A node without AllowActions refuses every action, including those requested through another node.
// Cross-origin POST requests are refused, and each action is logged with its argument and the
// client's address. Reading the contents of messages counts as an action; Config.ProtectData
// forbids it, and the deletion of jobs. With RequireToken, a request without the token or a session
// gets no data.
//
// An action or a change of the log level may take any time on a node that responds, and waits about
// 5 s for one that does not. A node whose result is "not reached" never starts it afterwards. One
// that goes silent after it has accepted it has the result "outcome unknown".
//
// The values of Config.Secrets are removed from bundles, logs, settings, jobs and errors. So are
// passwords in URLs and data sources, attributes named like secrets, bearer tokens and cluster
// keys.
//
// The page's content security policy allows only its own files, and text is never parsed as HTML.
// The page works with a keyboard, without colour, in dark mode and from a width of 360 px. It polls
// if a proxy buffers the event stream, and pauses while it is hidden. The stream ends when the node
// drains, so an open page does not delay shutdown.
//
// # Not guaranteed
//
// A secret with no recognisable form is shown unless Config.Secrets lists it. A listed value of
// fewer than four bytes is ignored, because it would match ordinary text. An action whose HTTP
// response is lost may have run, or still run. The log identifies addresses, not people.
//
// # Failures
//
//	a node hangs                 it is shown as unresponsive after 2 s (20 s for a bundle)
//	this node has not joined     it shows only itself, in red
//	a card or an action panics   the panic is reported and its stack is logged
//	a Check blocks               its context ends after 2 s; ignoring that delays the response
//	a node has no console        only its membership data is shown
//	a node lacks a list          the list names it, and has the rows of the others
//	the viewer's clock is wrong  ages are wrong by the same amount
//
// # Lifecycle and concurrency
//
// A Handler owns no goroutines and need not be closed. Open pages share one round of queries at
// most every 0.4 s. All checks run concurrently in each round, so keep them cheap.
//
// # Limits
//
// The page is tested with nine nodes and is in English only. A page has at most 200 rows. By
// default a node keeps 2,000 log records or 1 MiB, and 256 events. Each file in a bundle is
// truncated at 8 MiB.
//
// [console guide]: https://github.com/nines-go/nines/blob/main/docs/console.md
package console
