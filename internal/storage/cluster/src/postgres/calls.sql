-- The tables of calls between brokers.
-- A crash or a failover empties them. It also ends all incarnations, so nobody misses a row.

CREATE UNLOGGED TABLE peer (
    node int PRIMARY KEY,
    life bigint NOT NULL,
    backend int NOT NULL,
    channel text NOT NULL
);
CREATE UNLOGGED TABLE parcel (
    receiver bigint,
    sender bigint,
    number bigint,
    body bytea NOT NULL,
    sent_at timestamptz NOT NULL DEFAULT now(),
    PRIMARY KEY (receiver, sender, number)
) WITH (
    autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 2000, autovacuum_vacuum_cost_delay = 0,
    toast.autovacuum_vacuum_scale_factor = 0, toast.autovacuum_vacuum_threshold = 2000, toast.autovacuum_vacuum_cost_delay = 0
);
ALTER TABLE parcel ALTER body SET STORAGE EXTERNAL;
