-- The records of a log before `end_offset` had arrived by `arrived_at`, in milliseconds since 1970.

CREATE TABLE arrival (
    log bigint,
    end_offset bigint,
    arrived_at bigint NOT NULL,
    PRIMARY KEY (log, end_offset)
);
