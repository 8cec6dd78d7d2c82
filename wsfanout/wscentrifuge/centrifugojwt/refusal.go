package centrifugojwt

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/nines-go/nines/wsfanout"
)

// A refusal is a reason why a token is not accepted. Its texts are constant, because the parser's
// errors can quote the token.
type refusal struct{ cause, remedy string }

var (
	refusedMalformed = refusal{"the token is missing or malformed",
		`send a JWT whose claims have the right types; "sub" must be a string`}
	refusedAlgorithm = refusal{"the token's algorithm does not fit the key",
		"give the verifier the kind of key that the issuer signs with"}
	refusedSignature = refusal{"the token's signature does not match the key",
		"give the verifier the issuer's key; to rotate keys, set Config.FindKeys"}
	refusedLookup = refusal{"the token's key cannot be found",
		"fix the error of Config.FindKeys; clients retry"}
	refusedKey = refusal{"the token's key is forbidden",
		"if the key is valid, do not return ErrForbidden for it from Config.FindKeys"}
	refusedAudience = refusal{"the token is for another audience",
		`make Config.Audience one of the values of the claim "aud"`}
	refusedIssuer = refusal{"the token is from another issuer",
		`make Config.Issuer equal the claim "iss"`}
	refusedEarly = refusal{"the token is not valid yet",
		`check the claim "nbf", and the clocks of the issuer and this node`}
	refusedHasChannel = refusal{`a connection token must not have the claim "channel"`,
		"use this token only to subscribe"}
	refusedNoChannel = refusal{`a subscription token needs the claim "channel"`,
		"issue a token for each subscription"}
	refusedClient = refusal{"the token is for another connection",
		`put the connection's current ID in the claim "client", or leave the claim out`}
	refusedUser = refusal{"the token is for another user",
		`put the connection's user in the claim "sub"`}
)

// refusalOf classifies an error of the parser.
func refusalOf(err error) refusal {
	switch {
	case errors.Is(err, jwt.ErrTokenMalformed):
		return refusedMalformed
	case errors.Is(err, wsfanout.ErrForbidden):
		return refusedKey
	case errors.Is(err, jwt.ErrTokenUnverifiable):
		return refusedAlgorithm
	}
	return refusedSignature
}

// A lookupError is a temporary failure to find a token's key.
type lookupError struct{ cause error }

func (e lookupError) Error() string { return refusedLookup.cause + ": " + e.cause.Error() }
func (e lookupError) Unwrap() error { return e.cause }

// LoggedByVerifier keeps the hub from logging the error again for every refresh and subscription.
func (lookupError) LoggedByVerifier() {}

// logInterval is the shortest time between two records for one cause.
const logInterval = 10 * time.Second

// A refusalLog limits each cause separately, so that a flood of one does not hide another.
type refusalLog struct {
	mu         sync.Mutex
	logger     *slog.Logger // nil means slog.Default()
	loggedAt   map[refusal]time.Time
	suppressed map[refusal]int
}

func newRefusalLog(logger *slog.Logger) *refusalLog {
	return &refusalLog{logger: logger, loggedAt: map[refusal]time.Time{}, suppressed: map[refusal]int{}}
}

// fallBackTo sets the logger, unless there is one.
func (l *refusalLog) fallBackTo(logger *slog.Logger) {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.logger = cmp.Or(l.logger, logger)
}

// due returns the logger if a record is due, and how often the cause was suppressed before it.
func (l *refusalLog) due(why refusal) (logger *slog.Logger, suppressed int) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if time.Since(l.loggedAt[why]) < logInterval {
		l.suppressed[why]++
		return nil, 0
	}

	suppressed = l.suppressed[why]
	l.suppressed[why] = 0
	l.loggedAt[why] = time.Now()
	return cmp.Or(l.logger, slog.Default()), suppressed
}

// record logs a refusal, if that is due for its cause.
func (l *refusalLog) record(why refusal, attrs ...any) {
	logger, suppressed := l.due(why)
	if logger == nil {
		return
	}

	level := slog.LevelInfo
	if why == refusedLookup {
		level = slog.LevelWarn
	}
	all := []any{"cause", why.cause, "remedy", why.remedy, "suppressed", suppressed}
	logger.Log(context.Background(), level, "token refused", append(all, attrs...)...)
}

// forbid records a final refusal and returns its error, whose text the hub never logs.
func (l *refusalLog) forbid(why refusal) error {
	l.record(why)
	return forbidden(why.cause)
}

func forbidden(cause string) error { return fmt.Errorf("%w: %s", wsfanout.ErrForbidden, cause) }
