//! The migrations of a cluster's tables, and the guard against brokers that are too old. Each session begins here.
//!
//! Invariants:
//! - All other modules know only the newest layout. A broker migrates before it joins, and a command refuses older tables.
//! - Only 0.6.0 may run beside this release. It refuses a version above [`FORMAT`], so a trigger keeps 0.4.0 and 0.5.0 out.
//! - A start changes nothing unless all missing migrations are allowed. So the old release still works after a refusal.
//!
//! A new cluster gets `schema.sql`, and then the same migrations.

use ottla_storage::Arrival;

use super::{
    blobs::layout::{self, exists},
    connection::{Connection, sql},
    rights::with_inherited_rights,
    schema::Schema,
};
use crate::meta::Lost;

/// The version of the tables. Version 2 may have ordered topics and newer kinds of group. Version 3 may have queue rows of
/// format 3, and chunks in several tables.
const FORMAT: i64 = 3;

/// Each broker since 0.6.0 writes the row `lends:NODE` in the statement that adds it to `peer`.
const GUARD: &str = "CREATE OR REPLACE FUNCTION refuse_old_release() RETURNS trigger LANGUAGE plpgsql AS $refuse$
     BEGIN
         IF NOT EXISTS (SELECT FROM counter WHERE name = 'lends:' || NEW.node AND value = NEW.life) THEN
             RAISE 'a newer release has upgraded its tables, so only brokers of 0.6.0 or later may join';
         END IF;
         RETURN NULL;
     END $refuse$;
     CREATE OR REPLACE TRIGGER supported AFTER INSERT OR UPDATE ON peer FOR EACH ROW EXECUTE FUNCTION refuse_old_release();";

/// One transaction that adds tables. Running brokers of 0.6.0 go on meanwhile.
struct Migration {
    /// A condition that holds if there is nothing to do.
    is_done: String,
    /// The statements that lock the existing tables which it changes.
    locks: &'static str,
    statements: String,
    /// The fact with which an operator allows it in spite of an obstacle.
    consent: Option<&'static str>,
    /// Whether all brokers must own the new tables, to free their space.
    needs_owners: bool,
}

/// Creates the schema and the first version of the tables, unless another broker has just done so.
pub(super) async fn create_cluster(connection: &Connection, schema: &Schema) -> Result<(), Lost> {
    // Several brokers may start at once. A lock with two keys is different from each incarnation's.
    // The next commit makes the tables durable, and its error names an absent standby.
    let create = format!(
        "BEGIN; SET LOCAL synchronous_commit = off; SELECT pg_advisory_xact_lock(current_setting('ottla.locks')::int, 0);
         DO $create$ BEGIN
             IF NOT EXISTS (SELECT FROM pg_namespace WHERE nspname = '{schema}') THEN CREATE SCHEMA \"{schema}\"; END IF;
             IF NOT EXISTS (SELECT FROM pg_tables WHERE schemaname = '{schema}' AND tablename = 'counter') THEN
                 {}
                 INSERT INTO fact VALUES ('search_path', ''), ('allow_new_tables', ''), ('allow_change_tables', ''), ('allow_arrival_table', '');
             END IF;
         END $create$; COMMIT",
        include_str!("schema.sql"),
    );
    Ok(connection.client.batch_execute(&create).await?)
}

/// Brings the tables to the newest layout. Without `may_migrate`, it only checks that they have it.
pub(super) async fn migrate(connection: &Connection, schema: &Schema, may_migrate: bool) -> Result<(), Lost> {
    refuse_newer_format(connection).await?;
    let (_, _, missing) = tokio::try_join!(
        refuse_leftovers(connection),
        refuse_older_brokers(connection),
        missing_migrations(connection)
    )?;
    if !may_migrate {
        let advice = "its tables have the layout of an older release. Start a broker of this release, which migrates them";
        return if missing.is_empty() { Ok(()) } else { Err(Lost(advice.into())) };
    }
    for migration in &missing {
        migration.check_allowed(connection, schema).await?;
    }
    let raise = format!("UPDATE counter SET value = {FORMAT} WHERE name = 'format' AND value < {FORMAT}");
    let steps = [raise].into_iter().chain(missing.iter().map(Migration::block)).chain(optional_steps());
    let transactions = steps.map(|it| format!("BEGIN; SET LOCAL synchronous_commit = off; {it}; COMMIT;"));
    connection.client.batch_execute(&String::from_iter(transactions)).await?;
    // An older broker may have joined before the trigger existed.
    refuse_older_brokers(connection).await
}

/// All migrations, in their order.
fn migrations() -> Vec<Migration> {
    let table = |name: &str, statements: &str| Migration {
        is_done: exists(name),
        locks: "",
        statements: statements.into(),
        consent: None,
        needs_owners: false,
    };
    let for_chunks = |name: &str, locks: &'static str, statements: String| Migration {
        is_done: format!("(NOT {} OR {})", exists("blob"), exists(name)),
        locks,
        statements,
        consent: Some("allow_new_tables"),
        needs_owners: true,
    };
    vec![
        table("share", include_str!("queues.sql")),
        table("registry", include_str!("registry.sql")),
        table("parcel", include_str!("calls.sql")),
        table("former_topic", include_str!("former_topic.sql")),
        // Added in 0.4.0. The foreign key goes with `broker` when an older dump replaces that.
        Migration {
            is_done: "EXISTS (SELECT FROM pg_constraint WHERE conname = 'commit_right_life_fkey' AND confrelid = 'broker'::regclass)".into(),
            locks: "LOCK TABLE broker IN SHARE ROW EXCLUSIVE MODE;",
            statements: concat!(
                include_str!("commits.sql"),
                "INSERT INTO fact VALUES ('has_commit_tables', '') ON CONFLICT DO NOTHING;"
            )
            .into(),
            consent: Some("allow_new_tables"),
            needs_owners: false,
        },
        // Added in 0.4.0, for a cluster without a bucket. Creating the tables takes the most time, and blocks nobody. So it has a transaction of its own.
        for_chunks("chunk_1", "", layout::create_chunk_tables()),
        // A parallel dump fails if somebody waits for an exclusive lock. This lock detects a dump without waiting.
        for_chunks(
            "chunk_table",
            "IF to_regclass('reserve') IS NOT NULL THEN LOCK TABLE reserve NOWAIT; END IF;",
            layout::create_list(),
        ),
        // Added in 0.6.0. It adds a column too, so an operator who has allowed the other tables has not prepared for it.
        Migration {
            is_done: "EXISTS (SELECT FROM pg_trigger WHERE tgname = 'stamp_deletes' AND tgrelid = 'group_offset'::regclass)".into(),
            locks: "LOCK TABLE group_offset;",
            statements: include_str!("changes.sql").into(),
            consent: Some("allow_change_tables"),
            needs_owners: false,
        },
        // Added in 0.8.0.
        Migration {
            is_done: exists("arrival"),
            locks: "",
            statements: format!(
                "{} INSERT INTO arrival SELECT id, {}, 1000 * (extract(epoch FROM now())::bigint - {}) FROM log;",
                include_str!("arrival.sql"),
                i64::MAX,
                Arrival::AGE_AT_UPGRADE.as_secs()
            ),
            consent: Some("allow_arrival_table"),
            needs_owners: false,
        },
    ]
}

/// Changes that no statement of a broker needs. If a table is busy or belongs to another role, a later incarnation tries again.
fn optional_steps() -> [String; 2] {
    let guard = format!(
        "IF EXISTS (SELECT FROM pg_trigger WHERE tgname = 'supported' AND tgrelid = 'peer'::regclass) THEN RETURN; END IF;
         LOCK TABLE peer IN SHARE ROW EXCLUSIVE MODE;
         {}",
        with_inherited_rights(GUARD)
    );
    // Under a publication for all tables, Postgres refuses deletions from a table that has neither a primary key nor a replica identity.
    let identities = "DECLARE keyless regclass; BEGIN
             FOR keyless IN SELECT oid FROM pg_class WHERE oid IN (to_regclass('member'), to_regclass('pending_offset')) AND relreplident = 'd' LOOP
                 EXECUTE format('ALTER TABLE %s REPLICA IDENTITY FULL', keyless);
             END LOOP;
         END;";
    [guard.as_str(), identities].map(|code| {
        format!(
            "DO $optional$ BEGIN
                 SET LOCAL lock_timeout = '200ms';
                 {code}
             EXCEPTION WHEN lock_not_available OR insufficient_privilege OR disk_full THEN NULL;
             END $optional$"
        )
    })
}

impl Migration {
    /// The statement that applies it, unless another broker has just done so.
    fn block(&self) -> String {
        let Self { is_done, locks, .. } = self;
        // Heartbeats fail after 1 s behind a lock, so each attempt waits only briefly.
        format!(
            "DO $migration$ BEGIN
                 PERFORM pg_advisory_xact_lock(current_setting('ottla.locks')::int, 0);
                 IF {is_done} THEN RETURN; END IF;
                 SET LOCAL lock_timeout = '200ms';
                 FOR attempt IN 1..8 LOOP
                     BEGIN
                         {locks}
                         IF NOT {is_done} THEN {} END IF;
                         RETURN;
                     EXCEPTION WHEN lock_not_available OR deadlock_detected THEN PERFORM pg_sleep(0.6);
                     END;
                 END LOOP;
                 RAISE 'its tables need a migration, but another session, such as a backup, keeps them locked. Start the broker again later';
             END $migration$",
            with_inherited_rights(&self.statements)
        )
    }

    /// Other roles and subscribers must keep working. The error has the SQL that removes the obstacle.
    async fn check_allowed(&self, connection: &Connection, schema: &Schema) -> Result<(), Lost> {
        let Some(consent) = self.consent else { return Ok(()) };
        // The view `pg_publication_tables` can wait for locks on other tables, and Postgres 14 lacks `pg_publication_namespace`.
        let obstacle = sql!(
            "SELECT CASE
                 WHEN NOT pg_has_role(relowner, 'USAGE')
                     THEN format('the role of this broker does not own them. Run: GRANT %s TO %I', relowner::regrole, current_user)
                 WHEN NOT has_schema_privilege(relnamespace, 'CREATE')
                     THEN format('the role of this broker may not create tables. Run: GRANT CREATE ON SCHEMA %s TO %I',
                                 relnamespace::regnamespace, current_user)
                 WHEN EXISTS (SELECT FROM fact WHERE name = $2) THEN NULL
                 WHEN EXISTS (SELECT FROM pg_publication WHERE puballtables) OR EXISTS (
                         SELECT FROM pg_depend WHERE refclassid IN ('pg_class'::regclass, 'pg_namespace'::regclass)
                             AND refobjid IN (model.oid, relnamespace, to_regclass('blob')::oid, 'group_offset'::regclass::oid)
                             AND classid IN (to_regclass('pg_publication_rel'), to_regclass('pg_publication_namespace')))
                     THEN 'it stops the subscribers of a publication until they have the new tables. To allow that, run: ' || $3::text
                 WHEN $1 AND EXISTS (
                         SELECT FROM aclexplode(relacl) WHERE privilege_type = 'INSERT' AND NOT pg_has_role(grantee, relowner, 'USAGE'))
                     THEN 'other brokers may use a role that does not own them. If all use a member of the owning role, run: ' || $3::text
             END FROM pg_class model WHERE oid = 'broker'::regclass",
            self.needs_owners,
            consent,
            format!("INSERT INTO \"{schema}\".fact VALUES ('{consent}', '')"),
        );
        let rows = connection.query(&obstacle).await?;
        let Some(why) = rows.first().and_then(|row| row.get::<_, Option<&str>>(0)) else { return Ok(()) };
        Err(Lost(
            format!("its tables need a migration, but {why}; see \"New tables\" in docs/run/upgrading.md")
                .into(),
        ))
    }
}

async fn missing_migrations(connection: &Connection) -> Result<Vec<Migration>, Lost> {
    let all = migrations();
    let conditions = Vec::from_iter(all.iter().map(|it| it.is_done.as_str())).join(", ");
    let done = connection.client.query_typed_one(&format!("SELECT {conditions}"), &[]).await?;
    Ok(all.into_iter().enumerate().filter(|(at, _)| !done.get::<_, bool>(*at)).map(|(_, it)| it).collect())
}

async fn refuse_newer_format(connection: &Connection) -> Result<(), Lost> {
    let rows = connection.client.query_typed("SELECT value FROM counter WHERE name = 'format'", &[]).await?;
    match rows.first().map_or(0, |row| row.get::<_, i64>(0)) {
        1..=FORMAT => Ok(()),
        other => Err(Lost(format!("its tables have version {other}, which needs a newer release").into())),
    }
}

/// Fails if a broker from before 0.6.0 has a connection. An import and a repair have negative ids.
async fn refuse_older_brokers(connection: &Connection) -> Result<(), Lost> {
    let query = "SELECT node FROM broker
         WHERE node >= 0 AND NOT EXISTS (SELECT FROM counter WHERE name = 'lends:' || node AND value = life)
           AND NOT pg_try_advisory_xact_lock(life # current_setting('ottla.locks')::int) ORDER BY node";
    let rows = connection.client.query_typed(query, &[]).await?;
    let Some(node) = rows.first().map(|row| row.get::<_, i32>(0)) else { return Ok(()) };
    Err(Lost(
        format!(
            "broker {node} runs a release before 0.6.0, which cannot work beside this one. Stop all such brokers first, or upgrade \
             them to 0.6.0"
        )
        .into(),
    ))
}

/// `pg_restore --clean` drops only the tables that its dump has. Added tables then describe rows that no longer exist.
async fn refuse_leftovers(connection: &Connection) -> Result<(), Lost> {
    // Unlike `to_regclass`, the view has the statement's snapshot.
    let leftover = "SELECT FROM pg_tables WHERE schemaname = current_schema() AND (
             (tablename = 'commit_count' AND NOT EXISTS (SELECT FROM fact WHERE name = 'has_commit_tables'))
             OR (tablename = 'chunk_table' AND EXISTS (SELECT FROM counter WHERE name = 'format' AND value < 3)))";
    if connection.client.query_typed(leftover, &[]).await?.is_empty() {
        return Ok(());
    }
    Err(Lost(
        "Ottla needs tables that belong together, but a backup has replaced only some of them. Restore it into an empty database"
            .into(),
    ))
}
