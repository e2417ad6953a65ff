//! Reads the text files that a command is given.

use std::{fs::File, io::Read, path::Path};

pub use ottla_text::{Fallback, decode, line_at_end};

use crate::failure::Failure;

/// The size of the largest file of settings or offsets, in MiB.
const FILE_MIB_MAX: u64 = 64;

/// Reads and decodes a file of settings or offsets.
pub fn read_file(path: &Path, fallback: Fallback) -> Result<String, Failure> {
    let (name, mut bytes) = (path.display(), Vec::new());
    File::open(path)
        .and_then(|file| file.take((FILE_MIB_MAX << 20) + 1).read_to_end(&mut bytes))
        .map_err(|error| Failure::usage(format!("cannot read {name}: {error}")))?;
    if bytes.len() as u64 > FILE_MIB_MAX << 20 {
        return Err(Failure::usage(format!("{name} is larger than {FILE_MIB_MAX} MiB")));
    }
    decode(bytes, fallback).map_err(|error| Failure::usage(format!("{name}:{}: {error}", error.line)))
}
