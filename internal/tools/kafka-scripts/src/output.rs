//! Lines and tables on the standard output.

use std::fmt::Display;

use ottla_cli_shared::terminal;

use crate::error::Result;

/// Prints one line, like `println!`.
macro_rules! say {
    () => { $crate::output::line("") };
    ($($format:tt)+) => { $crate::output::line(&format!($($format)+)) };
}
pub(crate) use say;

/// Prints one line. It escapes all control characters except tabs, because names come from the cluster.
pub fn line(text: &str) -> Result {
    Ok(terminal::print(&(joined(text.split('\t').map(terminal::escaped), "\t") + "\n"))?)
}

pub fn joined(items: impl IntoIterator<Item = impl Display>, separator: &str) -> String {
    Vec::from_iter(items.into_iter().map(|it| it.to_string())).join(separator)
}

/// A cell whose value may be unknown.
pub fn or_dash(value: Option<impl Display>) -> String {
    value.map_or_else(|| "-".into(), |it| it.to_string())
}

#[derive(Clone, Copy)]
pub enum Width {
    /// A longer cell moves the rest of its row.
    Fixed(usize),
    /// The column grows with its longest cell.
    AtLeast(usize),
    Hidden,
}

impl Width {
    pub fn only_if(self, is_shown: bool) -> Self {
        if is_shown { self } else { Self::Hidden }
    }
}

/// Prints the headings and the rows.
pub fn table(columns: &[(&str, Width)], rows: &[Vec<String>]) -> Result {
    let widths = Vec::from_iter(columns.iter().enumerate().map(|(index, (_, width))| match *width {
        Width::Fixed(width) => Some(width),
        Width::AtLeast(least) => {
            Some(rows.iter().map(|row| row[index].chars().count()).fold(least, usize::max))
        }
        Width::Hidden => None,
    }));
    let headings = Vec::from_iter(columns.iter().map(|(heading, _)| heading.to_string()));
    for row in [&headings].into_iter().chain(rows) {
        // `format!` panics if a width is very large.
        let padded = |(cell, width): (&String, &Option<usize>)| {
            Some(cell.clone() + &" ".repeat((*width)?.saturating_sub(cell.chars().count())))
        };
        line(&joined(row.iter().zip(&widths).filter_map(padded), " "))?;
    }
    Ok(())
}

/// A row of [`table`].
macro_rules! cells {
    ($($cell:expr),* $(,)?) => { vec![$($cell.to_string()),*] };
}
pub(crate) use cells;
