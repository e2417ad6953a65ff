//! Names the place of an error, such as `items[2].price`.

use std::fmt;

use crate::error::Invalid;

/// A longer path loses its start.
const PARTS_MAX: usize = 16;

/// Grows from the inside out, so that valid input costs nothing.
#[derive(Default)]
pub(crate) struct Path(Vec<String>);

impl Path {
    pub fn prepend(&mut self, part: impl fmt::Display) {
        if self.0.len() <= PARTS_MAX {
            self.0.push(format!("{part:.100}"));
        }
    }

    pub fn depth(&self) -> usize {
        self.0.len()
    }
}

impl fmt::Display for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.len() > PARTS_MAX { "..." } else { "" })?;
        for (index, part) in self.0.iter().take(PARTS_MAX).rev().enumerate() {
            write!(f, "{}{part}", if index == 0 || part.starts_with('[') { "" } else { "." })?;
        }
        Ok(())
    }
}

/// An error in a schema or a value, with its field.
pub(crate) struct Mismatch {
    pub path: Path,
    pub reason: Invalid,
}

impl Mismatch {
    pub fn within(mut self, field: &str) -> Self {
        self.path.prepend(field[..field.floor_char_boundary(100)].escape_debug());
        self
    }

    pub fn at(mut self, index: usize) -> Self {
        self.path.prepend(format_args!("[{index}]"));
        self
    }
}

impl<T: Into<Invalid>> From<T> for Mismatch {
    fn from(reason: T) -> Self {
        Self { path: Path::default(), reason: reason.into() }
    }
}

impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.path.depth() > 0 {
            write!(f, "{}: ", self.path)?;
        }
        f.write_str(&self.reason)
    }
}
