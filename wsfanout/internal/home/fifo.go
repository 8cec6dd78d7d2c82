package home

// A fifo is a queue whose items are usually removed near the front.
type fifo[T any] struct {
	items []T
	head  int
}

// all returns the items in order. The slice is valid until the queue changes.
func (q *fifo[T]) all() []T { return q.items[q.head:] }

func (q *fifo[T]) len() int { return len(q.items) - q.head }

func (q *fifo[T]) push(x T) {
	// Reuse the space before head instead of growing, if that is more than half of the slice.
	if len(q.items) == cap(q.items) && q.head > len(q.items)/2 {
		n := copy(q.items, q.all())
		clear(q.items[n:])
		q.items = q.items[:n]
		q.head = 0
	}
	q.items = append(q.items, x)
}

// remove removes the i-th item. It moves the items before it, so its cost grows with i.
func (q *fifo[T]) remove(i int) {
	all := q.all()
	copy(all[1:i+1], all[:i])
	clear(all[:1])
	q.head++
	if q.head == len(q.items) {
		q.items = q.items[:0]
		q.head = 0
	}
}

func (q *fifo[T]) clear() {
	clear(q.all())
	q.items = q.items[:0]
	q.head = 0
}

// shrink releases the capacity that a burst has left behind.
func (q *fifo[T]) shrink() {
	if cap(q.items) > 4*q.len() {
		q.items = append([]T(nil), q.all()...)
		q.head = 0
	}
}
