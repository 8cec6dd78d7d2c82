// Package clientid lets package centrifugojwt learn which connection has presented a token.
package clientid

// Key is the context key of the ID that the client got in the reply to connect. The value is a string.
type Key struct{}
