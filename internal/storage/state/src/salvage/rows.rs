//! Copies the intact rows of the old file into the tables of a new database.

use std::collections::BTreeMap;

use rusqlite::{Connection, ErrorCode, params_from_iter, types::Value};

use super::{
    losses::Losses,
    pages::Pages,
    texts,
    tree::{Row, Trees},
};
use crate::database::catalog_tables;

/// Indexes that repeat the names and keys of their tables: each with its table, and the row that an entry gives.
const SPARES: [(&str, &str, &str); 6] = [
    ("live_topic_names", "topics", "?2, ?1, 'live'"),
    ("sqlite_autoindex_partitions_1", "partitions", "?2, ?3, ?1"),
    ("sqlite_autoindex_groups_1", "groups", "?2, ?1, NULL, NULL, NULL, NULL, NULL"),
    ("sqlite_autoindex_offset_topics_1", "offset_topics", "?2, ?1, ''"),
    ("sqlite_autoindex_lanes_1", "lanes", "?5, ?1, ?2, ?3, ?4, 0, 0"),
    ("sqlite_autoindex_registry_1", "registry", "?4, ?1, ?2, ?3, NULL, NULL"),
];

/// A table of the new database.
struct Table {
    name: String,
    /// The type of each column; `ROWID` for the one that is the rowid.
    types: Vec<String>,
    has_rowids: bool,
    insert: String,
}

impl Table {
    /// All tables, in the order of their creation.
    fn all(db: &Connection) -> rusqlite::Result<Vec<Self>> {
        let without_rowids = texts(db, "SELECT name FROM pragma_table_list WHERE wr")?;
        let mut tables = Vec::new();
        for name in texts(db, "SELECT name FROM sqlite_schema WHERE type = 'table' ORDER BY rowid")? {
            let has_rowids = !without_rowids.contains(&name);
            let is_rowid = format!("{has_rowids} AND pk = 1 AND type = 'INTEGER'");
            let types = texts(
                db,
                &format!("SELECT iif({is_rowid}, 'ROWID', type) FROM pragma_table_info('{name}')"),
            )?;
            let insert = format!("INSERT OR IGNORE INTO {name} VALUES (?{})", ", ?".repeat(types.len() - 1));
            tables.push(Self { name, types, has_rowids, insert });
        }
        Ok(tables)
    }

    fn fits(&self, row: &Row) -> bool {
        let fits = |(kind, value): (&String, &Value)| {
            matches!(
                (kind.as_str(), value),
                ("ANY", _)
                    | (_, Value::Null)
                    | ("INTEGER" | "REAL", Value::Integer(_))
                    | ("REAL", Value::Real(_))
                    | ("TEXT", Value::Text(_))
                    | ("BLOB", Value::Blob(_))
            )
        };
        self.has_rowids == row.rowid.is_some()
            && self.types.len() == row.values.len()
            && self.types.iter().zip(&row.values).all(fits)
    }

    /// Whether a row of an unknown tree is of this table. The first table that agrees gets the row.
    fn owns_stray(&self, row: &Row) -> bool {
        match (self.name.as_str(), &row.values[..]) {
            // The entries of some indexes have the same types.
            ("meta" | "transaction_partitions" | "bucket_objects" | "arrivals", _) => false,
            ("topics", [.., Value::Text(state)]) if state != "live" && state != "deleting" => false,
            _ => self.fits(row),
        }
    }

    /// Returns whether the table has accepted the row.
    fn add(&self, db: &Connection, mut row: Row) -> rusqlite::Result<bool> {
        if !self.fits(&row) {
            return Ok(false);
        }
        if self.types[0] == "ROWID" {
            row.values[0] = row.rowid.into();
        }
        Ok(db.prepare_cached(&self.insert)?.execute(params_from_iter(row.values))? == 1)
    }
}

/// Fills the empty tables of `db`, and notes which of them may lack rows.
pub(super) fn copy(pages: &Pages, db: &Connection, losses: &mut Losses) -> rusqlite::Result<()> {
    let tables = Table::all(db)?;
    let mut trees = Trees::new(pages);
    let (roots, has_all_roots) = roots(pages, &mut trees)?;
    losses.has_bad_page |= !has_all_roots;
    for table in &tables {
        let is_whole = match roots.get(&table.name) {
            Some(root) => copy_tree(&mut trees, *root, table, db, losses)?,
            // Most databases have no catalog. The report names a loss only if stray rows show one.
            None if catalog_tables::NAMES.contains(&&*table.name) => {
                losses.may_hide_catalog |= !has_all_roots;
                true
            }
            // Older formats lack some tables. Before there were settings, topics kept all records by default.
            None => has_all_roots && table.name != "settings",
        };
        if !is_whole {
            losses.add_table(&table.name);
        }
    }
    for (_, index) in roots.iter().filter(|(name, _)| tables.iter().all(|table| table.name != **name)) {
        trees.walk(*index, &mut |entry| {
            losses.has_bad_page |= entry.is_none();
            Ok(())
        })?;
    }
    match trees.skip_free_pages() {
        None => losses.has_bad_page = true,
        Some(()) => trees.strays(&mut |row| {
            if let Some(row) = row
                && let Some(table) = tables.iter().find(|table| table.owns_stray(&row))
            {
                losses.add_table(&table.name);
                table.add(db, row)?;
            }
            Ok(())
        })?,
    }
    for (index, table, row) in SPARES {
        let Some(root) = roots.get(index).filter(|_| losses.affects(&[table])) else { continue };
        let mut insert = db.prepare(&format!("INSERT OR IGNORE INTO {table} VALUES ({row})"))?;
        Trees::new(pages).walk(*root, &mut |entry| {
            let Some(entry) = entry.filter(|it| it.values.len() == insert.parameter_count()) else {
                return Ok(());
            };
            insert.execute(params_from_iter(entry.values)).map(drop).or_else(|error| {
                match error.sqlite_error_code() {
                    Some(ErrorCode::ConstraintViolation | ErrorCode::TypeMismatch) => Ok(()),
                    _ => Err(error),
                }
            })
        })?;
    }
    Ok(())
}

/// Returns whether no row is lost.
fn copy_tree(
    trees: &mut Trees<'_>,
    root: u32,
    table: &Table,
    db: &Connection,
    losses: &mut Losses,
) -> rusqlite::Result<bool> {
    // Each gap has the first columns of the rows before and after it.
    let mut gaps = Vec::<[i64; 2]>::new();
    let mut last = i64::MIN;
    trees.walk(root, &mut |row| {
        let key = if let Some(Value::Integer(key)) = row.as_ref().and_then(|it| it.values.first()) {
            *key
        } else {
            0
        };
        let is_added = row.map_or(Ok(false), |row| table.add(db, row))?;
        match (is_added, gaps.last_mut().filter(|gap| gap[1] == i64::MAX)) {
            (true, Some(open)) => (open[1], last) = (key, key),
            (true, None) => last = key,
            (false, Some(_)) => {}
            (false, None) => gaps.push([last, i64::MAX]),
        }
        Ok(())
    })?;
    let is_whole = gaps.is_empty();
    if table.name == "group_offsets" {
        losses.group_numbers = gaps;
    }
    Ok(is_whole)
}

/// The root page of each table and index, and whether this list is certainly complete.
fn roots(pages: &Pages, trees: &mut Trees<'_>) -> rusqlite::Result<(BTreeMap<String, u32>, bool)> {
    let mut roots = BTreeMap::new();
    let mut is_whole = true;
    let mut add = |row: Option<Row>| match row.as_ref().map(|row| &row.values[..]) {
        Some(
            [
                Value::Text(_),
                Value::Text(name),
                Value::Text(_),
                Value::Integer(root),
                Value::Text(_) | Value::Null,
            ],
        ) => {
            // A view has the root 0.
            roots.extend(u32::try_from(*root).ok().filter(|root| *root > 0).map(|root| (name.clone(), root)));
            true
        }
        _ => false,
    };
    trees.walk(1, &mut |row| {
        is_whole &= add(row);
        Ok(())
    })?;
    if !is_whole {
        Trees::new(pages).strays(&mut |row| {
            add(row);
            Ok(())
        })?;
    }
    let is_whole = is_whole && roots.contains_key("meta");
    Ok((roots, is_whole))
}
