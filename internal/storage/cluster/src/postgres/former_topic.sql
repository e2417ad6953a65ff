-- The shards of deleted topics, by partition.

CREATE TABLE former_topic (
    name text PRIMARY KEY,
    shards smallint[] NOT NULL,
    deleted_at timestamptz NOT NULL DEFAULT now()
);
