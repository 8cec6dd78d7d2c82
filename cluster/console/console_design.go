package console

// This file describes how the package is organized. It has no code.
//
// Most routes have two halves. A method serveX runs on the node that has received the HTTP request.
// It checks the request, sends a query over the cluster's links, and merges the responses. A method
// handleX responds to that query on each node, which applies its own AllowActions and ProtectData
// and removes its own secrets. New registers the latter, and the table routes lists the former.
// Jobs are in the database that all nodes share, so their routes need no query.
//
// # Files
//
// The Handler:
//
//	console.go    Config, New, the routes and the page
//	parts.go      the cards and actions that come from Config.Parts
//	query.go      a query to one node or to all
//	dispatch.go   an action or a change of the log level on one node or on all
//	timeouts.go   how long those may take
//	client.go     Client
//	page/         the scripts and the style sheet of the page
//
// Access and secrets:
//
//	access.go     refusals, the check of the origin, and the routes for signing in
//	token.go      RequireToken and its session cookies
//	protect.go    Config.ProtectData
//	redact.go     the removal of secrets from text and JSON
//
// The status:
//
//	schema.go     the types of status.json
//	status.go     each node's report, their merger, and the event stream
//	verdict.go    shared problems, disagreements between nodes, and the line at the top of the page
//	encode.go     the statistics of any card as JSON
//	ready.go      Ready; health.go serves it to probes
//
// The other routes:
//
//	action.go     action and forget
//	bundle.go     bundle
//	settings.go   settings.json and history.json
//	edit.go       settingschange
//	logs.go       Logs, logs.json and level
//	lists.go      list.json; topics.go ranks the busiest topics for it
//	jobs.go       joblist.json, job.json and jobchange; jobsearch.go has their filter and search
