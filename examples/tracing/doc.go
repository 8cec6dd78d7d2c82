// Package tracing shows dbrouter with OpenTelemetry: through github.com/XSAM/otelsql each statement is a span under that of its request.
// All of it is in the Example. It is a module of its own, so that the library does not depend on OpenTelemetry.
package tracing
