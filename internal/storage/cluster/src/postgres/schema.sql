-- The first tables of a cluster. migrations.rs adds the others, and docs/internals/formats/cluster.md describes them.
-- Texts that clients choose are bytea: they may contain NUL, and must sort by their bytes.
-- An entry of an index has at most 2704 bytes after compression. The checks of ids make the limit the same for all.

CREATE TABLE fact (name text PRIMARY KEY, value bytea NOT NULL);
CREATE TABLE counter (name text PRIMARY KEY, value bigint NOT NULL);
INSERT INTO counter VALUES ('format', 3), ('topics', 0), ('settings', 0), ('security', 0), ('producer_ids', 0);

CREATE TABLE life (
    life bigint PRIMARY KEY,
    commits bigint NOT NULL DEFAULT 0,
    ended_at timestamptz,
    is_swept boolean NOT NULL DEFAULT false
);
CREATE TABLE broker (
    life bigint PRIMARY KEY,
    node int NOT NULL UNIQUE,
    zone text,
    listeners text[] NOT NULL,
    hosts text[] NOT NULL,
    ports int[] NOT NULL,
    beat bigint NOT NULL DEFAULT 0,
    condition text NOT NULL
);
CREATE TABLE shard (
    id int PRIMARY KEY,
    owner bigint REFERENCES broker ON DELETE SET NULL,
    epoch int NOT NULL DEFAULT -1
);
INSERT INTO shard (id) SELECT generate_series(0, 1023);

-- The fence. Deleting the row waits for this lock, and a later call finds no row.
CREATE FUNCTION hold(me bigint) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM FROM broker WHERE life = me FOR KEY SHARE;
    IF NOT FOUND THEN
        RAISE 'fenced' USING ERRCODE = 'OT001';
    END IF;
END $$;

-- An import has the node id -1. No broker joins until it is complete.
CREATE FUNCTION refuse_during_import() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    IF EXISTS (SELECT FROM fact WHERE name = 'import') THEN
        RAISE 'an import is running or was interrupted; wait for it, or run `ottla cluster import` again';
    END IF;
    RETURN NEW;
END $$;
CREATE TRIGGER importing BEFORE INSERT ON broker FOR EACH ROW WHEN (NEW.node <> -1) EXECUTE FUNCTION refuse_during_import();

CREATE TABLE topic (
    id bytea PRIMARY KEY,
    name text NOT NULL,
    setting_names bytea[] NOT NULL,
    setting_values bytea[] NOT NULL,
    replicas smallint,
    changed bigint NOT NULL,
    deleted_at timestamptz
);
CREATE UNIQUE INDEX live_topic_name ON topic (name) WHERE deleted_at IS NULL;
CREATE INDEX ON topic (changed);

CREATE SEQUENCE log_number;
CREATE TABLE log (
    id bigint PRIMARY KEY,
    topic bytea NOT NULL,
    partition int NOT NULL,
    start bigint NOT NULL DEFAULT 0,
    cut bigint NOT NULL DEFAULT 0,
    segment_bytes bigint NOT NULL DEFAULT 0,
    state_end bigint NOT NULL DEFAULT 0,
    state bytea NOT NULL DEFAULT '',
    UNIQUE (topic, partition)
) WITH (fillfactor = 70);
CREATE TABLE deleted_log (id bigint PRIMARY KEY);

CREATE TABLE object (
    life bigint,
    seq bigint,
    level smallint NOT NULL,
    size bigint NOT NULL,
    written_at bigint NOT NULL,
    shards varbit NOT NULL,
    directory_len bigint NOT NULL,
    directory bytea,
    body bytea,
    PRIMARY KEY (life, seq)
) WITH (
    autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 2000,
    toast.autovacuum_vacuum_scale_factor = 0, toast.autovacuum_vacuum_threshold = 2000
);
-- Rows with batches live for seconds, so compressing them would only cost time.
ALTER TABLE object ALTER body SET STORAGE EXTERNAL;

CREATE TABLE segment (
    log bigint,
    end_offset bigint,
    base bigint NOT NULL,
    life bigint NOT NULL,
    seq bigint NOT NULL,
    size bigint NOT NULL,
    directory_len bigint NOT NULL,
    max_time bigint NOT NULL,
    written_at bigint NOT NULL,
    has_aborted boolean NOT NULL,
    oldest_at bigint NOT NULL DEFAULT 0,
    clean_end bigint,
    horizon bigint,
    PRIMARY KEY (log, end_offset),
    UNIQUE (life, seq)
) WITH (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 50000);
CREATE INDEX ON segment (log, end_offset) WHERE has_aborted;

CREATE TABLE dead (
    life bigint,
    seq bigint,
    since timestamptz NOT NULL DEFAULT now(),
    PRIMARY KEY (life, seq)
) WITH (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 10000);
CREATE INDEX ON dead (since);

CREATE TABLE consumer_group (
    id bytea PRIMARY KEY CONSTRAINT id_length CHECK (length(id) <= 2048),
    kind text NOT NULL,
    epoch int NOT NULL,
    protocol_type bytea NOT NULL,
    state bytea NOT NULL,
    empty_since bigint
);
CREATE TABLE member (
    group_id bytea NOT NULL REFERENCES consumer_group ON DELETE CASCADE,
    id bytea NOT NULL,
    instance_id bytea,
    client_id bytea NOT NULL,
    client_host bytea NOT NULL,
    state bytea NOT NULL
);
-- A member id contains the client id, and can be too long for an index.
CREATE UNIQUE INDEX ON member (group_id, sha256(id));

CREATE TABLE group_offset (
    group_id bytea CONSTRAINT id_length CHECK (length(group_id) <= 2048),
    topic bytea,
    partition int CHECK (partition >= 0),
    topic_name bytea NOT NULL,
    position bigint NOT NULL,
    leader_epoch int NOT NULL,
    metadata bytea NOT NULL,
    committed_at bigint NOT NULL,
    expires_at bigint,
    PRIMARY KEY (group_id, topic, partition)
) WITH (fillfactor = 70);
CREATE INDEX ON group_offset (topic);

CREATE TABLE txn (
    id bytea PRIMARY KEY CONSTRAINT id_length CHECK (length(id) <= 2048),
    producer_id bigint NOT NULL,
    producer_epoch smallint NOT NULL,
    previous_id bigint,
    previous_epoch smallint,
    is_previous_fenced boolean NOT NULL,
    timeout_ms int NOT NULL,
    started_at bigint,
    is_committed boolean,
    updated_at bigint NOT NULL
) WITH (fillfactor = 70);
CREATE INDEX ON txn (producer_id);
CREATE TABLE txn_partition (
    txn bytea,
    topic bytea,
    partition int,
    PRIMARY KEY (txn, topic, partition)
) WITH (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 2000);
-- A row that group_offset refuses would make the decision of its transaction fail for ever.
CREATE TABLE pending_offset (
    LIKE group_offset INCLUDING CONSTRAINTS,
    txn bytea NOT NULL,
    arrival bigint GENERATED ALWAYS AS IDENTITY
) WITH (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 2000);
CREATE INDEX ON pending_offset (group_id, topic, partition);
CREATE INDEX ON pending_offset (txn);
CREATE TABLE marker (
    number bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    txn bytea NOT NULL,
    log bigint NOT NULL,
    producer_id bigint NOT NULL,
    producer_epoch smallint NOT NULL,
    is_commit boolean NOT NULL
) WITH (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 2000);
CREATE INDEX ON marker (txn);

CREATE TABLE setting (
    owner_kind text,
    owner bytea CONSTRAINT id_length CHECK (length(owner) <= 2048),
    names bytea[] NOT NULL,
    texts bytea[] NOT NULL,
    PRIMARY KEY (owner_kind, owner)
);
CREATE TABLE account (
    name bytea CONSTRAINT id_length CHECK (length(name) <= 2048),
    mechanism text,
    number bigint GENERATED ALWAYS AS IDENTITY,
    salt bytea NOT NULL,
    iterations bigint NOT NULL,
    stored_key bytea NOT NULL,
    server_key bytea NOT NULL,
    PRIMARY KEY (name, mechanism)
);
-- The seven texts of a permission, and the four of a quota, can be too long for an index together.
CREATE TABLE acl (key bytea PRIMARY KEY, texts bytea[] NOT NULL);
CREATE TABLE quota (key bytea PRIMARY KEY, texts bytea[] NOT NULL, value float8 NOT NULL);
CREATE FUNCTION key_of(texts bytea[]) RETURNS bytea LANGUAGE sql IMMUTABLE AS 'SELECT sha256(array_send(texts))';
