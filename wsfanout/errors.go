package wsfanout

import (
	"cmp"
	"errors"
)

var (
	// ErrClosed is returned by every method after Shutdown, and after Run's context has ended.
	// Subscription.Next returns an error that matches it once the subscription has ended.
	ErrClosed = errors.New("wsfanout: hub closed")
	// ErrForbidden is what a callback returns to refuse. The refusal is final, the client may be
	// sent the error's text, and the text is not logged. Any other error means that the callback
	// cannot decide now. The errors of Hub.Subscribe and Subscription.Next match it if the user's
	// access was withdrawn.
	ErrForbidden = errors.New("wsfanout: not allowed")
	// ErrTooLarge is returned by Publish, Send and SendConn for data above Config.MaxMessage.
	ErrTooLarge = errors.New("wsfanout: message too large")
	// ErrUncertain is returned by Publish if the message was not acknowledged in time. It may or
	// may not appear. Publish it again with the same PublishOptions.ID, on any node, and it appears
	// once. It means what ErrUnknownOutcome means in packages dbrouter and jobs.
	ErrUncertain = errors.New("wsfanout: publish not acknowledged")
	// ErrNoReplica is returned by Publish if Config.MinCopies is 2 and no second node was available
	// in time.
	ErrNoReplica = errors.New("wsfanout: no second node for the message")
	// ErrMoved is returned by Broker.Append if the expected entry is not the last one of the log.
	ErrMoved = errors.New("wsfanout: append conflict: the log has changed")
	// ErrNoConn is returned by Send, SendConn and CloseConn if the connection has closed or is
	// unknown.
	ErrNoConn = errors.New("wsfanout: no such connection")
	// ErrUnreachable is returned by SubscribeUser, UnsubscribeUser, Send, SendConn, CloseConn and
	// Revoke if the operation could not be confirmed.
	ErrUnreachable = errors.New("wsfanout: not confirmed")
)

// A ClientError is an error of OnRequest or OnMessage that is meant for the client. Both fields are
// sent to it, and nothing is logged.
type ClientError struct {
	Code    string // for programs, such as "not_found"; the default is "failed"
	Message string // for people; the default is Code
}

func (e *ClientError) Error() string { return cmp.Or(e.Message, e.Code, "failed") }
