package delivery

// These sizes were measured on the heap of a lone node, so they include the engine's state and
// presence.
const (
	subscriberBytes = 700
	topicBytes      = 2800
)

// assuredSubscriptions is how many subscriptions a connection can have whatever others have taken.
// They take about as much memory as the connection itself, and the limit of connections bounds them.
const assuredSubscriptions = 4

func topicSize(name string) int64 { return topicBytes + 2*int64(len(name)) }

// HasRoomLocked reports whether Config.MaxBytes allows a connection to subscribe to a topic.
func (d *Delivery) HasRoomLocked(c *Client, topic string) bool {
	if c.Subs[topic] != nil || len(c.Subs) < assuredSubscriptions {
		return true
	}

	size := int64(subscriberBytes)
	if d.Topics[topic] == nil {
		size += topicSize(topic)
	}
	return d.Count.Bytes.Load()+size <= d.cfg.MaxBytes
}
