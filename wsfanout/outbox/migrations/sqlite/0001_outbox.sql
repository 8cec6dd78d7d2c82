-- Times are microseconds since 1970 by the database's clock. Until a hub has acknowledged a
-- message, sent_at is 0 and the message has no position (epoch and seq).
CREATE TABLE nines_outbox (
    id integer PRIMARY KEY AUTOINCREMENT,
    topic blob NOT NULL,
    message_id blob NOT NULL,
    options blob,
    data blob,
    created_at bigint NOT NULL,
    sent_at bigint NOT NULL DEFAULT 0,
    epoch text NOT NULL DEFAULT '',
    seq bigint NOT NULL DEFAULT 0
);
CREATE INDEX nines_outbox_sent ON nines_outbox (sent_at, id);
CREATE INDEX nines_outbox_topic ON nines_outbox (topic, sent_at, id);
CREATE INDEX nines_outbox_message ON nines_outbox (topic, message_id);
