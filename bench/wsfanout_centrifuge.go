package main

import (
	"context"
	"net/http"
	"time"

	"github.com/centrifugal/centrifuge"
	"github.com/nats-io/nats.go"
)

// centrifugeFanout keeps a history, as without it nothing can be resumed; over NATS it cannot. No
// one setting is its best in every row, so there are several, selected by the words of the party's
// name: "batch" collects writes for a moment, "lean" for longer and with the least memory.
func centrifugeFanout(job fanoutJob) (*party, error) {
	node, err := centrifuge.New(centrifuge.Config{LogLevel: centrifuge.LogLevelNone})
	if err != nil {
		return nil, err
	}
	broker, err := centrifugeBroker(node, job)
	if err != nil {
		return nil, err
	}
	node.SetBroker(broker)
	history, lean := !job.has("nats"), job.has("lean")
	reply := centrifuge.ConnectReply{Credentials: &centrifuge.Credentials{UserID: "u"}, MaxMessagesInFrame: -1, ReplyWithoutQueue: true, WriteWithTimer: lean}
	if lean {
		reply.WriteDelay = 50 * time.Millisecond
	} else if job.has("batch") {
		reply.WriteDelay = 5 * time.Millisecond
	}
	node.OnConnecting(func(context.Context, centrifuge.ConnectEvent) (centrifuge.ConnectReply, error) { return reply, nil })
	node.OnConnect(func(c *centrifuge.Client) {
		c.OnSubscribe(func(_ centrifuge.SubscribeEvent, cb centrifuge.SubscribeCallback) {
			cb(centrifuge.SubscribeReply{Options: centrifuge.SubscribeOptions{EnableRecovery: history}}, nil)
		})
	})
	if err := node.Run(); err != nil {
		return nil, err
	}
	ws := centrifuge.WebsocketConfig{
		CheckOrigin:    func(*http.Request) bool { return true },
		WriteTimeout:   30 * time.Second,                           // as ours
		PingPongConfig: centrifuge.PingPongConfig{PongTimeout: -1}, // the clients only read
	}
	if lean {
		ws.ReadBufferSize, ws.UseWriteBufferPool, ws.ProcessCommandsOffReadLoop = 512, true, true
	}
	keep := centrifuge.WithHistory(fanoutHistory, time.Minute)
	return &party{
		handler: centrifuge.NewWebsocketHandler(node, ws),
		publish: func(topic string, data []byte, ephemeral bool) (err error) {
			if history && !ephemeral {
				_, err = node.Publish(topic, data, keep)
			} else {
				_, err = node.Publish(topic, data)
			}
			return err
		},
		joined: node.Hub().NumSubscriptions,
	}, nil
}

func centrifugeBroker(node *centrifuge.Node, job fanoutJob) (centrifuge.Broker, error) {
	if job.has("redis") {
		cfg := centrifuge.RedisShardConfig{Address: job.Broker}
		if job.has("replica") {
			cfg.TLSConfig = brokerTLS
		}
		shard, err := centrifuge.NewRedisShard(node, cfg)
		if err != nil {
			return nil, err
		}
		return centrifuge.NewRedisBroker(node, centrifuge.RedisBrokerConfig{Shards: []*centrifuge.RedisShard{shard}})
	}
	memory, err := centrifuge.NewMemoryBroker(node, centrifuge.MemoryBrokerConfig{})
	if err != nil || !job.has("nats") {
		return memory, err
	}
	conn, err := nats.Connect(job.Broker)
	return &natsBroker{Broker: memory, conn: conn}, err
}

// natsBroker is the least that carries centrifuge's publications over NATS: the bare data, at most
// once, a subject for each topic.
type natsBroker struct {
	centrifuge.Broker // for what is not measured
	conn              *nats.Conn
	node              centrifuge.BrokerEventHandler
}

func (b *natsBroker) RegisterBrokerEventHandler(node centrifuge.BrokerEventHandler) error {
	b.node = node
	return b.Broker.RegisterBrokerEventHandler(node)
}

func (b *natsBroker) Subscribe(topics ...string) error {
	for _, topic := range topics {
		if _, err := b.conn.Subscribe(topic, func(m *nats.Msg) {
			_ = b.node.HandlePublication(topic, &centrifuge.Publication{Data: m.Data}, centrifuge.StreamPosition{}, false, nil) // the clients notice a loss
		}); err != nil {
			return err
		}
	}
	return b.conn.Flush()
}

func (b *natsBroker) Publish(topic string, data []byte, _ centrifuge.PublishOptions) (centrifuge.PublishResult, error) {
	return centrifuge.PublishResult{}, b.conn.Publish(topic, data)
}
