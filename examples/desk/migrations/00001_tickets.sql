-- +goose Up
CREATE TABLE duty (
    team  text PRIMARY KEY,
    agent text NOT NULL
);
INSERT INTO duty VALUES ('billing', 'admin'), ('support', 'admin');

CREATE TABLE tickets (
    id       bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    team     text NOT NULL REFERENCES duty,
    title    text NOT NULL,
    author   text NOT NULL,
    agent    text NOT NULL,
    notified boolean NOT NULL DEFAULT false
);

-- +goose Down
DROP TABLE tickets, duty;
