package wscentrifuge

import (
	"cmp"
	"strconv"

	"github.com/centrifugal/protocol"

	"github.com/nines-go/nines/wsfanout/internal/frame"
)

// Codes of errors in replies.
const (
	errorInternal          = 100
	errorPermissionDenied  = 103
	errorAlreadySubscribed = 105
	errorLimitExceeded     = 106
	errorBadRequest        = 107
	errorNotAvailable      = 108
	errorTokenExpired      = 109
	errorUnrecoverable     = 112

	minApplicationError, maxApplicationError = 400, 1999
)

// Codes of unsubscribe pushes. An SDK subscribes again from 2500 on.
const (
	unsubscribeByServer          = 2000
	unsubscribeInsufficientState = 2500
	unsubscribeExpired           = 2501
)

// Close codes. An SDK reconnects after those below 3500.
const (
	disconnectShutdown          = 3001
	disconnectServerError       = 3004
	disconnectExpired           = 3005
	disconnectSlow              = 3008
	disconnectInsufficientState = 3010
	disconnectForceReconnect    = 3011
	disconnectInvalidToken      = 3500
	disconnectBadRequest        = 3501
	disconnectForce             = 3503
	disconnectInappropriate     = 3506
	disconnectNotAvailable      = 3508
)

// disconnectCode translates a close code of docs/protocol.md, and leaves the close codes of this
// file unchanged.
func disconnectCode(code int) int {
	switch code {
	case 1003, 1007:
		return disconnectBadRequest
	case 1012:
		return disconnectShutdown
	case 4001:
		return disconnectInvalidToken
	case 4002:
		return disconnectExpired
	case 4003:
		return disconnectForce
	case 4004:
		return disconnectForceReconnect
	case 4008:
		return disconnectSlow
	}

	if code/1000 == 3 {
		return code
	}
	return disconnectServerError
}

// failure returns an error reply to the command with an ID.
func failure(id, code uint32, message string) *protocol.Reply {
	return &protocol.Reply{
		Id: id,
		Error: &protocol.Error{
			Code:      code,
			Message:   message,
			Temporary: code == errorInternal,
		},
	}
}

// refusal translates a code of package frame or of a wsfanout.ClientError.
func refusal(id uint32, code, message string) *protocol.Reply {
	message = cmp.Or(message, code)
	switch code {
	case frame.Failed, frame.Canceled:
		return failure(id, errorInternal, message)
	case frame.Forbidden, frame.Unsubscribed:
		return failure(id, errorPermissionDenied, message)
	case frame.TooManyTopics:
		return failure(id, errorLimitExceeded, message)
	case frame.BadTopic, frame.BadCursor, frame.BadMethod:
		return failure(id, errorBadRequest, message)
	case frame.Unsupported:
		return failure(id, errorNotAvailable, message)
	}

	if n, err := strconv.ParseUint(code, 10, 32); err == nil && n >= errorInternal && n <= maxApplicationError {
		return failure(id, uint32(n), message)
	}
	return failure(id, minApplicationError, message)
}
