package delivery

import "time"

// minSampleInterval is the shortest time over which a rate is measured.
const minSampleInterval = 2 * time.Second

// topicTraffic measures the message rate of a topic. Delivery only increments messages, so that it
// need not read the clock. The shard of the topic guards it.
type topicTraffic struct {
	messages  uint32 // since sampledAt
	rate      float32
	sampledAt time.Duration // on the hub's clock; 0 before the first sample
}

// sample returns the messages per second between two earlier calls, or 0 until it knows them.
func (t *topicTraffic) sample(now time.Duration) float32 {
	switch elapsed := now - t.sampledAt; {
	case t.sampledAt == 0:
		t.messages = 0
		t.sampledAt = now
	case elapsed >= minSampleInterval:
		*t = topicTraffic{rate: float32(float64(t.messages) / elapsed.Seconds()), sampledAt: now}
	}
	return t.rate
}

// Rate returns the topic's messages per second; see topicTraffic.sample.
func (t *Topic) Rate(now time.Duration) float32 { return t.traffic.sample(now) }
