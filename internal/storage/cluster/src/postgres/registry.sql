-- The table of the schema registry.

CREATE TABLE registry (
    revision bigint NOT NULL UNIQUE,
    kind text COLLATE "C",
    subject bytea CONSTRAINT id_length CHECK (length(subject) <= 2048),
    number int,
    head bytea,
    body bytea,
    PRIMARY KEY (kind, subject, number)
);
INSERT INTO counter VALUES ('schemas', 0);
