-- The list of the tables with chunks, in a cluster without a bucket. docs/internals/postgres-alone.md describes it.

CREATE TABLE chunk_table (
    number smallint PRIMARY KEY,
    state text NOT NULL,
    expires_at timestamptz NOT NULL DEFAULT now(),
    erased_at timestamptz NOT NULL DEFAULT now()
) WITH (fillfactor = 50, vacuum_truncate = false);

ALTER TABLE blob ADD chunk_table smallint NOT NULL DEFAULT 0;
CREATE INDEX ON blob (chunk_table);
