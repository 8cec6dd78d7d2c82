// Package recipes tests the handlers of docs/own-protocols.md on a real cluster and database.
package recipes
