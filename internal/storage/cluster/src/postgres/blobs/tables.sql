-- The objects of a cluster without a bucket. docs/internals/postgres-alone.md describes them.

CREATE TABLE blob (
    key text COLLATE "C" PRIMARY KEY,
    size bigint NOT NULL,
    stored_at timestamptz NOT NULL DEFAULT now(),
    copied_to bytea
) WITH (autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_threshold = 2000);

-- A throttled vacuum frees less than brokers write. Truncating would lock the table, and new rows need the space anyway.
CREATE TABLE chunk (
    key text COLLATE "C",
    number int,
    bytes bytea NOT NULL,
    PRIMARY KEY (key, number)
) WITH (
    autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_threshold = 2000, autovacuum_vacuum_cost_delay = 0,
    vacuum_index_cleanup = on, vacuum_truncate = false
);
-- A row fills a page, without compression or TOAST. With its default sample, ANALYZE would hold 240 MB of rows in memory.
ALTER TABLE chunk ALTER key SET STORAGE PLAIN, ALTER bytes SET STORAGE PLAIN,
    ALTER key SET STATISTICS 1, ALTER number SET STATISTICS 1, ALTER bytes SET STATISTICS 0;

ALTER TABLE object SET (autovacuum_vacuum_cost_delay = 0, toast.autovacuum_vacuum_cost_delay = 0);
