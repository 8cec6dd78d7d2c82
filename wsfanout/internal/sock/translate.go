package sock

// A Translator converts the hub's frames for a client of another protocol. The socket calls it with
// its lock held, in the order of the queue, so it must not block or call the socket.
type Translator interface {
	// Translate returns what to send in place of a data frame: a data frame, a close frame or nil.
	Translate(f *Frame) *Frame
	// TranslateClose returns the close frame to send, and a data frame or nil to send before it.
	TranslateClose(code int, reason string) (last, closing *Frame)
}

// SetTranslator makes t convert all later frames. CloseStatus still returns the hub's own codes.
func (s *Socket) SetTranslator(t Translator) { s.translator.Store(&t) }

// Binary returns the frame of one binary message. The payload is copied.
func Binary(payload []byte) *Frame { return newFrame(opBinary, payload) }

// Closing returns a close frame.
func Closing(code int, reason string) *Frame { return closeFrame(code, reason) }

// Memo returns the result of the first function that was passed to it for f. Translators use it to
// convert a shared frame once.
func (f *Frame) Memo(compute func(*Frame) any) any {
	o := f.otherForms()
	o.memoOnce.Do(func() { o.memo = compute(f) })
	return o.memo
}

// acceptLocked queues a frame from Send or Offer.
func (s *Socket) acceptLocked(f *Frame, l Lane) {
	t := s.translator.Load()
	if t == nil || f == s.pool.ping {
		s.queueLocked(f, l)
		return
	}

	f = (*t).Translate(f)
	switch {
	case f == nil:
	case f.b[0]&0xf == opClose:
		s.appendCloseLocked(f)
	case s.deflate:
		s.queueLocked(s.pool.deflated(f), l)
	default:
		s.queueLocked(f, l)
	}
}

// closeLocked queues the close frame for one of the hub's codes.
func (s *Socket) closeLocked(code int, reason string) {
	t := s.translator.Load()
	if t == nil {
		s.appendCloseLocked(closeFrame(code, reason))
		return
	}

	last, closing := (*t).TranslateClose(code, reason)
	if last != nil {
		s.queueLocked(last, Direct)
	}
	s.appendCloseLocked(closing)
	s.closeMsg = closeFrame(code, reason)
}
