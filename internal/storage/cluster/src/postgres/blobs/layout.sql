-- What version 3 adds to a cluster without a bucket, besides the tables chunk_N. docs/internals/postgres-alone.md describes it.

CREATE TABLE chunk_table (
    number smallint PRIMARY KEY,
    state text NOT NULL,
    expires_at timestamptz NOT NULL DEFAULT now(),
    erased_at timestamptz NOT NULL DEFAULT now()
) WITH (fillfactor = 50, vacuum_truncate = false);

-- An older broker may have read the version before this change, and join after it.
CREATE FUNCTION refuse_older_broker() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    IF NOT EXISTS (SELECT FROM counter WHERE name = 'format 3:' || NEW.node AND value = NEW.life) THEN
        RAISE 'its tables have version 3, which needs a newer release';
    END IF;
    RETURN NULL;
END $$;
CREATE TRIGGER upgraded AFTER INSERT OR UPDATE ON peer FOR EACH ROW EXECUTE FUNCTION refuse_older_broker();
UPDATE counter SET value = 3 WHERE name = 'format' AND value < 3;

ALTER TABLE blob ADD chunk_table smallint NOT NULL DEFAULT 0;
CREATE INDEX ON blob (chunk_table);
