CREATE TABLE embed_uploads (file text PRIMARY KEY, name text NOT NULL, size bigint NOT NULL);
