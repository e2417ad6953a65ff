//! The arguments and the input of commands. Each argument is a line. No command runs.

use std::io::Write;

use clap::{Args, Command};
use ottla_cli::offsets_file;
use ottla_cli::{consume, produce, profile_file::ProfileFile};
use ottla_fuzz_checks::parsers::{parts, texts};
use tempfile::NamedTempFile;

pub fn consume(input: &[u8]) -> bool {
    flags::<consume::Flags>(input).is_some()
}

pub fn produce(input: &[u8]) -> bool {
    let [arguments, lines] = parts(input);
    flags(arguments).is_some_and(|flags| produce::fuzzing::has_records(&flags, lines))
}

pub fn offsets_file(input: &[u8]) -> bool {
    let Ok((offsets, _)) = offsets_file::read(file_with(input).path(), "g") else { return false };
    assert!(!offsets.is_empty() && offsets.values().all(|offset| *offset >= 0));
    true
}

/// The input is the name of a new profile, and then the file. A change that leaves valid TOML must touch no other profile.
pub fn profiles(input: &[u8]) -> bool {
    let [name, _] = texts(input);
    let [_, content] = parts(input);
    let Ok(mut file) = ProfileFile::read(file_with(content).path()) else { return false };
    let mut expected = file.names().unwrap();
    if file.add(&name, &[(name.clone(), name.clone())]).is_err() || file.set_current(Some(&name)).is_err() {
        return false;
    }
    expected.push(name);
    expected.sort();
    while let Ok(names) = file.names() {
        assert_eq!(names, expected);
        let Some(last) = expected.pop() else { return true };
        if file.remove(&last).is_err() {
            break;
        }
    }
    false
}

pub fn apply(input: &[u8]) -> bool {
    // `password.file` could name any file of this machine. UTF-16 or an escape could hide that key.
    let text = String::from_utf8_lossy(input).replace('\0', "");
    !["file", r"\u", r"\U", r"\x"].iter().any(|it| text.contains(it))
        && ottla_cli::fuzzing::is_setup(file_with(input).path())
}

fn file_with(content: &[u8]) -> NamedTempFile {
    let mut file = NamedTempFile::new().unwrap();
    file.write_all(content).unwrap();
    file
}

fn flags<T: Args>(arguments: &[u8]) -> Option<T> {
    let command = T::augment_args(Command::new("ottla").no_binary_name(true));
    T::from_arg_matches(&command.try_get_matches_from(String::from_utf8_lossy(arguments).lines()).ok()?).ok()
}
