package transfer

import (
	"context"
	"fmt"
	"io"
	"os"
	"time"
)

// openAttempts limits how often Download starts again because no response arrived.
const openAttempts = 3

var errStalled = fmt.Errorf("the download makes no progress: %w", os.ErrDeadlineExceeded)

// Download calls open with a context that ends if open, or one Read of its result, takes longer
// than timeout. It repeats such a call of open. Such a Read fails, and the Store then resumes the
// download. The time between two reads does not count.
func Download[T any](ctx context.Context, timeout time.Duration, open func(context.Context) (io.ReadCloser, T, error)) (_ io.ReadCloser, none T, _ error) {
	for range openAttempts {
		d := &download{timeout: timeout}
		d.ctx, d.cancel = context.WithCancelCause(ctx)
		d.timer = time.AfterFunc(timeout, func() { d.cancel(errStalled) })

		body, attributes, err := open(d.ctx)
		if err = d.endWait(err); err == nil {
			d.body = body
			return d, attributes, nil
		}

		d.cancel(nil)
		if err != errStalled {
			return nil, none, err
		}
	}
	return nil, none, errStalled
}

// download is a reader whose context ends when one Read takes longer than timeout.
type download struct {
	body    io.ReadCloser
	ctx     context.Context
	cancel  context.CancelCauseFunc
	timeout time.Duration
	timer   *time.Timer // runs while the caller waits
}

// endWait stops the timer, and returns errStalled if the timer has caused err.
func (d *download) endWait(err error) error {
	d.timer.Stop()
	if err != nil && err != io.EOF && context.Cause(d.ctx) == errStalled {
		return errStalled
	}
	return err
}

func (d *download) Read(b []byte) (int, error) {
	d.timer.Reset(d.timeout)
	n, err := d.body.Read(b)
	return n, d.endWait(err)
}

func (d *download) Close() error {
	defer d.cancel(nil)
	return d.body.Close()
}
