//! The result of a command, and its three forms: for people, as JSON, and as plain lines.

use std::{fmt::Write, sync::Arc};

use comfy_table::{CellAlignment, ColumnConstraint, ContentArrangement, Width};
use serde::{Serialize, Serializer};

use crate::terminal::{self, Style, escaped, escaped_json, styled};

/// The form of the output.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, clap::ValueEnum)]
pub enum Format {
    /// For people
    #[default]
    Table,
    /// For programs
    Json,
    /// Values between tabs, without headings
    Plain,
}

/// Rows with named columns. The names are also the keys in JSON.
#[derive(Clone, Debug)]
pub struct Table {
    columns: &'static [&'static str],
    rows: Vec<Vec<Cell>>,
}

/// A value in a table.
#[derive(Clone, Debug, Serialize)]
#[serde(untagged)]
pub enum Cell {
    /// Unknown or absent.
    None,
    /// Any text. It is escaped when it is shown.
    Text(String),
    /// A whole number.
    Integer(i64),
    /// Another number.
    Real(f64),
    /// Yes or no.
    Flag(bool),
    /// Several values.
    List(Vec<Cell>),
    /// The parts of an object. People see such a row as a section.
    Table(Table),
}

/// Converts values to the cells of a row.
#[macro_export]
macro_rules! row {
    ($($value:expr),* $(,)?) => { vec![$($crate::table::Cell::from($value)),*] };
}
pub use row;

impl Table {
    /// A table without rows.
    pub fn new(columns: &'static [&'static str]) -> Self {
        Self::of(columns, [])
    }

    /// A table with these rows.
    pub fn of(columns: &'static [&'static str], rows: impl IntoIterator<Item = Vec<Cell>>) -> Self {
        Self { columns, rows: rows.into_iter().collect() }
    }

    /// Adds a row.
    pub fn push(&mut self, row: Vec<Cell>) {
        debug_assert_eq!(row.len(), self.columns.len());
        self.rows.push(row);
    }

    /// Whether there is no row.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// The text to print.
    pub fn render(&self, format: Format) -> String {
        match format {
            Format::Table if self.rows.iter().flatten().any(|cell| cell.table().is_some()) => {
                self.rows.iter().map(|row| self.section(row)).collect::<Vec<_>>().join("\n")
            }
            Format::Table => self.grid(terminal::width()),
            Format::Json => json(self),
            Format::Plain => self.plain(""),
        }
    }

    /// One sentence for each row, from the escaped text of its cells.
    pub fn sentences(&self, sentence: impl Fn(&[String]) -> String) -> String {
        self.rows.iter().map(|row| sentence(&row.iter().map(Cell::text).collect::<Vec<_>>()) + "\n").collect()
    }

    /// Aligned columns. Long text wraps to fit the width; numbers and headings do not.
    fn grid(&self, width: Option<u16>) -> String {
        const GAP: u16 = 2;
        if self.is_empty() {
            return String::new();
        }
        let mut grid = comfy_table::Table::new();
        grid.load_style(comfy_table::presets::NOTHING);
        grid.set_header(self.columns.iter().map(|name| name.to_uppercase().replace('_', "-")));
        grid.add_rows(self.rows.iter().map(|row| row.iter().map(Cell::text)));
        if let Some(width) = width {
            grid.set_content_arrangement(ContentArrangement::Dynamic).set_width(width.saturating_add(GAP));
        }
        for (index, (column, name)) in grid.column_iter_mut().zip(self.columns).enumerate() {
            column.set_padding((0, GAP));
            if self.rows.iter().any(|row| matches!(row[index], Cell::Integer(_) | Cell::Real(_))) {
                column
                    .set_constraint(ColumnConstraint::ContentWidth)
                    .set_cell_alignment(CellAlignment::Right);
            } else {
                column.set_constraint(ColumnConstraint::LowerBoundary(Width::Fixed(name.len() as u16 + GAP)));
            }
        }
        let text = grid.trim_fmt();
        let (headings, rows) = text.split_once('\n').unwrap_or_default();
        format!("{}\n{rows}\n", styled(Style::Bold, headings))
    }

    /// The values of a row, one on each line, and then its tables.
    fn section(&self, row: &[Cell]) -> String {
        let values = || self.columns.iter().zip(row).filter(|(_, cell)| cell.table().is_none());
        let width = values().map(|(name, _)| name.len()).max().unwrap_or(0);
        let mut text = String::new();
        for (name, cell) in values() {
            let name = styled(Style::Bold, &format!("{:width$}", name.replace('_', " ")));
            let _ = writeln!(text, "{name}  {}", cell.text());
        }
        for table in row.iter().filter_map(Cell::table).filter(|table| !table.is_empty()) {
            let _ = write!(text, "\n{}", table.grid(terminal::width()));
        }
        text
    }

    /// A line of an inner table starts with the name of its object, and with the name of the table.
    fn plain(&self, prefix: &str) -> String {
        let mut text = String::new();
        for row in &self.rows {
            let values: Vec<_> = row.iter().filter(|cell| cell.table().is_none()).map(Cell::text).collect();
            let _ = writeln!(text, "{prefix}{}", values.join("\t"));
            for (name, cell) in self.columns.iter().zip(row) {
                text.extend(cell.table().map(|table| table.plain(&format!("{}\t{name}\t", values[0]))));
            }
        }
        text
    }
}

/// A value as one line of JSON that is safe for a terminal.
pub fn json(value: &impl Serialize) -> String {
    let text = serde_json::to_string(value).expect("all keys are strings");
    format!("{}\n", escaped_json(&text))
}

impl Serialize for Table {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        struct Object<'a>(&'a [&'a str], &'a [Cell]);
        impl Serialize for Object<'_> {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_map(self.0.iter().zip(self.1))
            }
        }
        serializer.collect_seq(self.rows.iter().map(|row| Object(self.columns, row)))
    }
}

impl Cell {
    fn table(&self) -> Option<&Table> {
        if let Self::Table(table) = self { Some(table) } else { None }
    }

    /// Never empty, so that tools which split at blanks find every column.
    fn text(&self) -> String {
        match self {
            Self::Text(text) if !text.is_empty() => escaped(text).into(),
            Self::Integer(number) => number.to_string(),
            Self::Real(number) => number.to_string(),
            Self::Flag(flag) => if *flag { "yes" } else { "no" }.into(),
            Self::List(cells) if !cells.is_empty() => {
                cells.iter().map(Self::text).collect::<Vec<_>>().join(",")
            }
            _ => "-".into(),
        }
    }
}

macro_rules! cell_from {
    ($($variant:ident: $($source:ty),*;)*) => {$($(
        impl From<$source> for Cell {
            fn from(value: $source) -> Self {
                Self::$variant(value.into())
            }
        }
    )*)*};
}

cell_from! {
    Text: &str, String, &String;
    Integer: u8, u16, i16, i32, i64;
    Real: f64;
    Flag: bool;
    Table: Table;
}

impl From<Arc<str>> for Cell {
    fn from(text: Arc<str>) -> Self {
        Self::Text(text.to_string())
    }
}

impl From<u64> for Cell {
    fn from(count: u64) -> Self {
        i64::try_from(count).ok().into()
    }
}

impl From<usize> for Cell {
    fn from(count: usize) -> Self {
        i64::try_from(count).ok().into()
    }
}

impl<T: Into<Self>> From<Option<T>> for Cell {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::None, Into::into)
    }
}

impl<T: Into<Self>> From<Vec<T>> for Cell {
    fn from(values: Vec<T>) -> Self {
        Self::List(values.into_iter().map(Into::into).collect())
    }
}
