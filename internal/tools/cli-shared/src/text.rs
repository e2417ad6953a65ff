//! Reads the text files that a command is given.

use std::{fs::File, io::Read, path::Path};

pub use ottla_text::{Fallback, decode, line_at_end};

use crate::failure::Failure;

/// The size of the largest file of settings, in MiB. A TOML parser can need a hundred times as much memory.
const SETTINGS_MIB_MAX: u64 = 1;

/// Reads and decodes a file of settings.
pub fn read_file(path: &Path, fallback: Fallback) -> Result<String, Failure> {
    read_up_to(path, fallback, SETTINGS_MIB_MAX)
}

/// Reads and decodes a file of at most `mib_max` MiB.
pub fn read_up_to(path: &Path, fallback: Fallback, mib_max: u64) -> Result<String, Failure> {
    let name = path.display();
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| file.take((mib_max << 20) + 1).read_to_end(&mut bytes))
        .map_err(|error| Failure::usage(format!("cannot read {name}: {error}")))?;
    if bytes.len() as u64 > mib_max << 20 {
        return Err(Failure::usage(format!(
            "{name} is larger than {mib_max} MiB, which is the limit for such a file"
        )));
    }
    decode(bytes, fallback).map_err(|error| Failure::usage(format!("{name}:{}: {error}", error.line)))
}
