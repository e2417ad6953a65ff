-- The tables that tell brokers which offsets and permissions have changed. repeats.rs, offset_cache.rs and security.rs use them.
-- They may exist without the triggers: on a former subscriber, or after an older dump has replaced the other tables.

ALTER TABLE group_offset ADD IF NOT EXISTS repeat_id bigint;
CREATE TABLE IF NOT EXISTS offset_repeat (
    group_id bytea,
    id bigint,
    repeated_at bigint NOT NULL,
    PRIMARY KEY (group_id, id)
) WITH (fillfactor = 70);

-- The three numbers are ids of transactions.
CREATE TABLE IF NOT EXISTS offset_stamp (
    group_id bytea,
    created bigint,
    changed bigint NOT NULL,
    removed bigint NOT NULL,
    PRIMARY KEY (group_id, created)
) WITH (fillfactor = 70);

-- If all stamps of a group are locked, this adds one. Waiting could deadlock with the decisions of transactions.
CREATE OR REPLACE FUNCTION stamp_offsets() RETURNS trigger LANGUAGE plpgsql SET search_path = pg_catalog AS $stamp$
DECLARE
    changed_group bytea;
    me bigint = pg_current_xact_id()::text::bigint;
BEGIN
    -- An operator's session has another path. The function's own setting restores that at its end.
    PERFORM set_config('search_path', quote_ident(TG_TABLE_SCHEMA), true);
    FOR changed_group IN SELECT DISTINCT group_id FROM touched LOOP
        UPDATE offset_stamp SET changed = me, removed = CASE TG_OP WHEN 'DELETE' THEN me ELSE removed END
        WHERE group_id = changed_group
            AND created = (SELECT created FROM offset_stamp WHERE group_id = changed_group LIMIT 1 FOR UPDATE SKIP LOCKED);
        IF NOT FOUND THEN
            INSERT INTO offset_stamp VALUES (changed_group, me, me, me);
        END IF;
    END LOOP;
    RETURN NULL;
END $stamp$;
CREATE OR REPLACE TRIGGER stamp_inserts AFTER INSERT ON group_offset REFERENCING NEW TABLE AS touched EXECUTE FUNCTION stamp_offsets();
CREATE OR REPLACE TRIGGER stamp_updates AFTER UPDATE ON group_offset REFERENCING NEW TABLE AS touched EXECUTE FUNCTION stamp_offsets();
CREATE OR REPLACE TRIGGER stamp_deletes AFTER DELETE ON group_offset REFERENCING OLD TABLE AS touched EXECUTE FUNCTION stamp_offsets();

-- A leftover would list versions that are still to come.
DROP TABLE IF EXISTS security_change;
CREATE TABLE security_change (
    version bigint,
    place bigint,
    kind text NOT NULL,
    texts bytea[] NOT NULL,
    PRIMARY KEY (version, place)
);
