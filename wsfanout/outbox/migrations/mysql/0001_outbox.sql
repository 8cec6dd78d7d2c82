-- Times are microseconds since 1970 by the database's clock. Until a hub has acknowledged a
-- message, sent_at is 0 and the message has no position (epoch and seq).
CREATE TABLE nines_outbox (
    id bigint NOT NULL AUTO_INCREMENT PRIMARY KEY,
    topic varbinary(255) NOT NULL,
    message_id varbinary(255) NOT NULL,
    options mediumblob,
    data mediumblob,
    created_at bigint NOT NULL,
    sent_at bigint NOT NULL DEFAULT 0,
    epoch varbinary(512) NOT NULL DEFAULT '',
    seq bigint NOT NULL DEFAULT 0,
    KEY nines_outbox_sent (sent_at, id),
    KEY nines_outbox_topic (topic, sent_at, id),
    KEY nines_outbox_message (topic, message_id)
) ENGINE=InnoDB;
