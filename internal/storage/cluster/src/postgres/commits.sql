-- The rows that a commit locks and updates.

CREATE TABLE IF NOT EXISTS commit_count (
    life bigint,
    span bigint DEFAULT 0,
    commits bigint NOT NULL DEFAULT 0,
    PRIMARY KEY (life, span)
);
-- Without its foreign key, a row would outlast the fence.
DROP TABLE IF EXISTS commit_right;
CREATE TABLE commit_right (life bigint PRIMARY KEY REFERENCES broker ON DELETE CASCADE);
