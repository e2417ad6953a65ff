//! The arguments and the input of commands. Each argument is a line. No command runs.

#[path = "../../../crates/cli/src/group/offsets_file.rs"]
mod offsets_file;

use std::io::Write;

use clap::{Args, Command};
use ottla_cli_base::{consume, produce};
use ottla_fuzz_checks::parsers::parts;
use tempfile::NamedTempFile;

pub fn consume(input: &[u8]) -> bool {
    flags::<consume::Flags>(input).is_some()
}

pub fn produce(input: &[u8]) -> bool {
    let [arguments, lines] = parts(input);
    flags(arguments).is_some_and(|flags| produce::fuzzing::has_records(&flags, lines))
}

pub fn offsets_file(input: &[u8]) -> bool {
    let mut file = NamedTempFile::new().unwrap();
    file.write_all(input).unwrap();
    let Ok((offsets, _)) = offsets_file::read(file.path()) else { return false };
    assert!(!offsets.is_empty() && offsets.values().all(|offset| *offset >= 0));
    true
}

fn flags<T: Args>(arguments: &[u8]) -> Option<T> {
    let command = T::augment_args(Command::new("ottla").no_binary_name(true));
    T::from_arg_matches(&command.try_get_matches_from(String::from_utf8_lossy(arguments).lines()).ok()?).ok()
}
