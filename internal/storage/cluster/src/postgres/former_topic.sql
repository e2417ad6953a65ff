-- The shards of deleted topics, by partition. Any broker that knows this table adds it, and older brokers ignore it.

CREATE TABLE former_topic (
    name text PRIMARY KEY,
    shards smallint[] NOT NULL,
    deleted_at timestamptz NOT NULL DEFAULT now()
);
