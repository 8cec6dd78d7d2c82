package s3store

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"slices"

	"github.com/minio/minio-go/v7"

	"github.com/nines-go/nines/filestore"
)

// Open and the calls of the store return these errors in addition to those of filestore.
var (
	// ErrCredentials means that the keys are missing, invalid or lack a permission.
	ErrCredentials = errors.New("s3store: credentials refused")

	// ErrBucket means that the bucket does not exist.
	ErrBucket = errors.New("s3store: no such bucket")

	// ErrUnreachable means that the server timed out, kept failing, or is not an S3 server.
	ErrUnreachable = errors.New("s3store: server not reachable")

	// ErrFull means that the server has no space left, or that the bucket has reached its quota.
	ErrFull = errors.New("s3store: storage full")

	// ErrTooLarge is returned by Put if the content does not fit into 10,000 parts of
	// Config.PartSize. Nothing is stored.
	ErrTooLarge = errors.New("s3store: content too large")
)

// translateError is translate plus the driver's knowledge of why access was denied. It also marks
// rejected keys for a refresh. If ctx has ended, it returns the context's error.
func (d *driver) translateError(ctx context.Context, err error) error {
	if err == nil {
		return nil
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if errors.Is(err, ErrCredentials) || errors.Is(err, ErrUnreachable) { // translated already
		return err
	}

	denied := errorCode(err) == "AccessDenied"
	state := keysInvalid
	if denied { // The response to a HEAD request has no other code.
		state = keysDoubted
	}
	if err = translate(err); !errors.Is(err, ErrCredentials) {
		return err
	}

	if cause := d.keys.reject(state); cause != nil {
		// Not wrapped: a missing token file must not look like a missing object.
		return fmt.Errorf("%w: %v", err, cause)
	}
	if denied && d.server().hidesMissing {
		return fmt.Errorf("%w: allow s3:ListBucket, without which missing keys are denied too", err)
	}
	return err
}

// isRefusal reports whether the server understood a request and would refuse it again. Throttling,
// timeouts, conflicts, expired keys and a proxy's lost route are not refusals.
func isRefusal(err error) bool {
	resp, ok := errors.AsType[minio.ErrorResponse](err)
	if !ok || resp.Code == "AccessDenied" {
		return ok
	}

	err = translate(err)
	temporary := []error{filestore.ErrBusy, ErrFull, ErrUnreachable, ErrCredentials, ErrBucket, fs.ErrNotExist}
	return !slices.ContainsFunc(temporary, func(target error) bool { return errors.Is(err, target) })
}

// isConflict reports whether the server refused a request because of a concurrent one.
func isConflict(err error) bool {
	return slices.Contains([]string{"ConditionalRequestConflict", "OperationAborted", "Conflict"}, errorCode(err))
}

// translate gives an error of the client its sentinel. The server's message stays in the text.
func translate(err error) error {
	resp, ok := errors.AsType[minio.ErrorResponse](err)
	if !ok {
		if _, isNet := errors.AsType[net.Error](err); isNet {
			return fmt.Errorf("%w: %w", ErrUnreachable, withoutURL(err))
		}
		if _, isURL := errors.AsType[*url.Error](err); isURL || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, io.EOF) {
			return fmt.Errorf("%w: %w", ErrUnreachable, withoutURL(err))
		}
		return err
	}

	switch resp.Code {
	case "NoSuchKey", "NotFound":
		return fs.ErrNotExist
	case "NoSuchBucket", "InvalidBucketName":
		return fmt.Errorf("%w: %s", ErrBucket, responseText(resp))
	case "PreconditionFailed":
		return filestore.ErrPrecondition
	case "ObjectParentIsFile", "ExistingObjectIsDirectory", "ParentIsObject", "XMinioParentIsObject", "XMinioObjectExistsAsDirectory",
		"KeyTooLongError", "XMinioInvalidObjectName":
		return fmt.Errorf("%w: %s", filestore.ErrInvalidKey, responseText(resp))
	case "SlowDown", "SlowDownRead", "SlowDownWrite", "Throttling", "ThrottlingException",
		"KMS.ThrottlingException", "RequestLimitExceeded", "RequestThrottled", "NoSuchUpload":
		return fmt.Errorf("%w: %s", filestore.ErrBusy, responseText(resp))
	case "XMinioStorageFull", "XMinioAdminBucketQuotaExceeded", "QuotaExceeded":
		return fmt.Errorf("%w: %s", ErrFull, responseText(resp))
	case "RequestTimeout", "RequestError", "IncompleteBody", "BadGateway":
		return fmt.Errorf("%w: %s", ErrUnreachable, responseText(resp))
	case "BadDigest", "XAmzContentSHA256Mismatch", "InvalidDigest", "XAmzContentChecksumMismatch":
		return fmt.Errorf("%w: on its way to the server: %s", filestore.ErrCorrupt, responseText(resp))
	case "AccessDenied", "InvalidAccessKeyId", "InvalidAccessKeyID", "SignatureDoesNotMatch", "InvalidToken", "ExpiredToken", "AllAccessDisabled", "AccountProblem", "XAdminUserNotFound":
		return fmt.Errorf("%w: %s", ErrCredentials, responseText(resp))
	}

	// The code is none of those, so the status decides.
	switch {
	case isThrottled(resp.StatusCode), isConflict(err):
		return fmt.Errorf("%w: %s", filestore.ErrBusy, responseText(resp))
	case resp.StatusCode == http.StatusInsufficientStorage:
		return fmt.Errorf("%w: %s", ErrFull, responseText(resp))
	case resp.StatusCode == http.StatusNotImplemented:
		return fmt.Errorf("%w: %s", errors.ErrUnsupported, responseText(resp))
	case resp.StatusCode != http.StatusBadRequest && isRetryable(resp.StatusCode):
		return fmt.Errorf("%w: %s", ErrUnreachable, responseText(resp))
	case resp.StatusCode == http.StatusForbidden || resp.StatusCode == http.StatusUnauthorized:
		return fmt.Errorf("%w: %s", ErrCredentials, responseText(resp))
	case resp.StatusCode == http.StatusPreconditionFailed:
		return filestore.ErrPrecondition
	}
	return fmt.Errorf("the server says: %s", responseText(resp))
}

func responseText(r minio.ErrorResponse) string {
	if r.Message == "" {
		return fmt.Sprintf("%s (HTTP %d)", r.Code, r.StatusCode)
	}
	return fmt.Sprintf("%s: %s (HTTP %d)", r.Code, r.Message, r.StatusCode)
}

// withoutURL returns the cause of a url.Error, because the URL may contain a signature.
func withoutURL(err error) error {
	if u, ok := errors.AsType[*url.Error](err); ok {
		return u.Err
	}
	return err
}

// errorCode returns the S3 error code of err, or "" if err is not a response of the server.
func errorCode(err error) string {
	if resp, ok := errors.AsType[minio.ErrorResponse](err); ok {
		return resp.Code
	}
	return ""
}
