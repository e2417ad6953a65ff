//! Reads rows from the b-tree pages of SQLite's file format. SQLite itself gives up at the first damaged page.

use std::collections::BTreeSet;

use rusqlite::types::Value;

use super::pages::{FILE_HEADER, Pages, number_at};

/// Deeper trees, and rows with more columns, are damaged.
const DEPTH_MAX: u32 = 32;
const COLUMNS_MAX: usize = 32;

pub(super) struct Row {
    /// `None` in an index, and in a table without rowids.
    pub(super) rowid: Option<i64>,
    pub(super) values: Vec<Value>,
}

/// Receives each row, and `None` in the place of lost ones.
pub(super) type Visit<'a> = &'a mut dyn FnMut(Option<Row>) -> rusqlite::Result<()>;

/// Reads each page at most once, so that wrong page numbers cause no loop.
pub(super) struct Trees<'a> {
    pages: &'a Pages,
    reached: BTreeSet<u32>,
}

enum Item {
    Child(u32),
    Row(Option<Row>),
}

impl<'a> Trees<'a> {
    pub(super) fn new(pages: &'a Pages) -> Self {
        Self { pages, reached: BTreeSet::new() }
    }

    /// Visits the rows of a tree in the order of their keys.
    pub(super) fn walk(&mut self, root: u32, visit: Visit<'_>) -> rusqlite::Result<()> {
        self.descend(root, 0, visit)
    }

    /// Counts the free pages as reached, because their rows are deleted. `None` if their list is damaged.
    pub(super) fn skip_free_pages(&mut self) -> Option<()> {
        let mut trunk = number_at(&self.pages.get(1)?, 32, 4)? as u32;
        while trunk != 0 {
            let page = self.take(trunk)?;
            for leaf in 0..number_at(&page, 4, 4)? {
                self.reached.insert(number_at(&page, 8 + 4 * leaf, 4)? as u32);
            }
            trunk = number_at(&page, 0, 4)? as u32;
        }
        Some(())
    }

    /// Visits the rows of the pages that no walk has reached.
    pub(super) fn strays(mut self, visit: Visit<'_>) -> rusqlite::Result<()> {
        let pages = self.pages;
        for number in pages.numbers() {
            let page = if self.reached.contains(&number) { None } else { pages.get(number) };
            for item in page.and_then(|page| self.items(number, &page)).unwrap_or_default() {
                if let Item::Row(row) = item {
                    visit(row)?;
                }
            }
        }
        Ok(())
    }

    fn descend(&mut self, number: u32, depth: u32, visit: Visit<'_>) -> rusqlite::Result<()> {
        let page = self.take(number).filter(|_| depth < DEPTH_MAX);
        let Some(items) = page.and_then(|page| self.items(number, &page)) else { return visit(None) };
        items.into_iter().try_for_each(|item| match item {
            Item::Child(child) => self.descend(child, depth + 1, visit),
            Item::Row(row) => visit(row),
        })
    }

    fn take(&mut self, number: u32) -> Option<Vec<u8>> {
        self.reached.insert(number).then(|| self.pages.get(number))?
    }

    /// `None` if this is not a valid page of a tree.
    fn items(&mut self, number: u32, page: &[u8]) -> Option<Vec<Item>> {
        let start = if number == 1 { FILE_HEADER } else { 0 };
        let (is_leaf, has_rowids) = match page.get(start)? {
            2 => (false, false),
            5 => (false, true),
            10 => (true, false),
            13 => (true, true),
            _ => return None,
        };
        let cells = number_at(page, start + 3, 2)?;
        let pointers = start + if is_leaf { 8 } else { 12 };
        let mut items = Vec::new();
        for index in 0..cells {
            let at = number_at(page, pointers + 2 * index, 2).filter(|at| *at >= pointers + 2 * cells)?;
            let mut cell = page.get(at..)?;
            if !is_leaf {
                items.push(Item::Child(number_at(cell.split_off(..4)?, 0, 4)? as u32));
            }
            if is_leaf || !has_rowids {
                let len = usize::try_from(varint(&mut cell)?).ok()?;
                let rowid = if has_rowids { Some(varint(&mut cell)?.cast_signed()) } else { None };
                items.push(Item::Row(
                    match self.payload(cell, len, local_len(len, page.len(), has_rowids)) {
                        Some(payload) => Some(Row { rowid, values: values(&payload)? }),
                        None => None,
                    },
                ));
            }
        }
        if !is_leaf {
            items.push(Item::Child(number_at(page, start + 8, 4)? as u32));
        }
        Some(items)
    }

    /// Joins the `local` bytes in the cell with those in its overflow pages.
    fn payload(&mut self, cell: &[u8], len: usize, local: usize) -> Option<Vec<u8>> {
        let mut payload = cell.get(..local)?.to_vec();
        let mut next = number_at(cell, local, 4);
        while payload.len() < len {
            let page = self.take(next? as u32)?;
            payload.extend_from_slice(page.get(4..)?);
            next = number_at(&page, 0, 4);
        }
        payload.truncate(len);
        Some(payload)
    }
}

/// How many bytes of a payload are in its cell, if a page has `usable` bytes. The file format defines these numbers.
fn local_len(len: usize, usable: usize, has_rowids: bool) -> usize {
    let share = |part: usize| (usable - 12) * part / 255 - 23;
    let (least, most) = (share(32), if has_rowids { usable - 35 } else { share(64) });
    if len <= most {
        return len;
    }
    Some(least + (len - least) % (usable - 4)).filter(|local| *local <= most).unwrap_or(least)
}

/// Decodes a record: the length of its header, the type of each value, and the values.
fn values(payload: &[u8]) -> Option<Vec<Value>> {
    let (mut types, mut body) = payload.split_at_checked(usize::try_from(varint(&mut &*payload)?).ok()?)?;
    varint(&mut types)?;
    let mut values = Vec::new();
    while !types.is_empty() && values.len() < COLUMNS_MAX {
        values.push(match usize::try_from(varint(&mut types)?).ok()? {
            0 => Value::Null,
            kind @ 1..=6 => {
                let bytes = body.split_off(..[1, 2, 3, 4, 6, 8][kind - 1])?;
                let sign = -i64::from(bytes[0] >> 7);
                Value::Integer(bytes.iter().fold(sign, |number, byte| number << 8 | i64::from(*byte)))
            }
            7 => Value::Real(f64::from_be_bytes(body.split_off(..8)?.try_into().ok()?)),
            8 => Value::Integer(0),
            9 => Value::Integer(1),
            kind => {
                let bytes = body.split_off(..kind.checked_sub(12)? / 2)?.to_vec();
                if kind % 2 == 0 { Value::Blob(bytes) } else { Value::Text(String::from_utf8(bytes).ok()?) }
            }
        });
    }
    (types.is_empty() && body.is_empty()).then_some(values)
}

fn varint(bytes: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for _ in 0..8 {
        let byte = *bytes.split_off_first()?;
        number = number << 7 | u64::from(byte & 0x7f);
        if byte < 0x80 {
            return Some(number);
        }
    }
    Some(number << 8 | u64::from(*bytes.split_off_first()?))
}
