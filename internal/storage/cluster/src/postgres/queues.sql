-- The tables of queues.

CREATE TABLE share (
    group_id bytea CONSTRAINT id_length CHECK (length(group_id) <= 2048),
    topic bytea,
    partition int,
    version bigint NOT NULL,
    start bigint NOT NULL,
    finished bigint NOT NULL,
    log_start bigint NOT NULL,
    log_end bigint NOT NULL,
    state bytea NOT NULL,
    PRIMARY KEY (group_id, topic, partition)
) WITH (fillfactor = 50);
CREATE INDEX ON share (topic, partition);

CREATE TABLE lane (
    number bigint GENERATED ALWAYS AS IDENTITY,
    topic text,
    partition int,
    has_dead_letters boolean,
    source bytea,
    records bigint NOT NULL,
    bytes bigint NOT NULL,
    PRIMARY KEY (topic, partition, has_dead_letters, source)
) WITH (fillfactor = 50);
CREATE TABLE forward (
    number bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    lane bigint NOT NULL,
    due bigint NOT NULL,
    batch bytea NOT NULL
) WITH (autovacuum_vacuum_scale_factor = 0.01, autovacuum_vacuum_threshold = 2000);
CREATE INDEX ON forward (lane, due, number);
