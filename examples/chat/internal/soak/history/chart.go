package history

import (
	"bytes"
	"fmt"
	"html"
	"math"
	"time"
)

// Chart returns an SVG timeline of a run: the faults, the longest wait that ended in each second,
// and the failed requests.
func Chart(h *History) []byte {
	const left, right, top, middle, bottom = 70, 1180, 190, 370, 480
	x := func(t time.Duration) float64 { return left + (right-left)*float64(t)/float64(h.Length) }
	// The waits are on a logarithmic scale from 10 ms to 30 s.
	y := func(d time.Duration) float64 {
		return middle - (middle-top)*min(1, max(0, math.Log(d.Seconds()/0.01)/math.Log(3000)))
	}
	seconds := int(h.Length/time.Second) + 1
	longest, failed, most := make([]time.Duration, seconds), make([]int, seconds), 1
	for _, op := range h.waits() {
		i := min(int(op.End/time.Second), seconds-1)
		longest[i], failed[i] = max(longest[i], op.End-op.Start), failed[i]+op.Failures
		most = max(most, failed[i])
	}

	var b bytes.Buffer
	draw := func(format string, args ...any) { fmt.Fprintf(&b, format+"\n", args...) }
	draw(`<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 1280 520" font-family="sans-serif" font-size="12">`)
	draw(`<rect width="1280" height="520" fill="#fff"/>`)
	for _, f := range h.Faults {
		draw(`<rect x="%.1f" y="%d" width="%.1f" height="%d" fill="#fdecc8"/>`,
			x(f.Start), top, max(1, x(f.End)-x(f.Start)), bottom-top)
		draw(`<text transform="translate(%.1f %d) rotate(-55)" font-size="11">%s</text>`,
			x(f.Start)+6, top-4, html.EscapeString(f.Name))
	}
	for _, d := range []time.Duration{10 * time.Millisecond, 250 * time.Millisecond, 3 * time.Second, 30 * time.Second} {
		draw(`<path d="M%d %.1fH%d" stroke="#bbb"/><text x="%d" y="%.1f" text-anchor="end">%v</text>`,
			left, y(d), right, left-6, y(d)+4, d)
	}
	var line, bars bytes.Buffer
	for i := range seconds {
		at := x(time.Duration(i) * time.Second)
		fmt.Fprintf(&line, "%.1f,%.0f ", at, y(longest[i]))
		if failed[i] > 0 {
			fmt.Fprintf(&bars, "M%.1f %dv-%d", at, bottom, max(2, 80*failed[i]/most))
		}
	}
	draw(`<polyline points="%s" fill="none" stroke="#1f5fa8"/>`, &line)
	draw(`<path d="%s" stroke="#c0392b" stroke-width="2"/><path d="M%d %dH%d" stroke="#bbb"/>`,
		&bars, left, bottom, right)
	draw(`<text x="%d" y="%d" text-anchor="end">%d</text>`, left-6, bottom-76, most)
	draw(`<text x="%d" y="%d" fill="#1f5fa8">longest wait</text>`, right+6, (top+middle)/2)
	draw(`<text x="%d" y="%d" fill="#c0392b">failed requests</text>`, right+6, bottom-30)
	for t := time.Duration(0); t <= h.Length; t += max(time.Minute, (h.Length / 12).Truncate(time.Minute)) {
		draw(`<text x="%.1f" y="%d" text-anchor="middle">%.0f min</text>`, x(t), bottom+18, t.Minutes())
	}
	draw(`</svg>`)
	return b.Bytes()
}
