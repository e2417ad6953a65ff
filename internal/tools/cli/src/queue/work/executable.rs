//! Checks that a program can start, without starting it. A worker that found out later would use up a delivery.

use std::{
    env,
    ffi::OsStr,
    fs::File,
    io::Read,
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
};

use rustix::fs::{Access, access};

/// Linux reads this much of a script's first line.
const HEAD_BYTES: u64 = 256;

/// The path of a program, or the reason why it cannot start.
pub fn find(name: &OsStr) -> Result<PathBuf, String> {
    let path = locate(name)?;
    let mut head = Vec::new();
    // A program need not be readable, and every binary format has a zero among its first bytes.
    if File::open(&path).and_then(|it| it.take(HEAD_BYTES).read_to_end(&mut head)).is_err()
        || head.contains(&0)
    {
        return Ok(path);
    }
    let line = head.split(|it| *it == b'\n').next().and_then(|it| it.strip_prefix(b"#!")).unwrap_or_default();
    let mut words = line.split(|it| b" \t".contains(it)).filter(|it| !it.is_empty());
    let interpreter = words.next().ok_or("a script needs a first line such as #!/bin/sh")?;
    let is_name = |word: &&[u8]| !word.starts_with(b"-") && !word.contains(&b'=');
    let behind_env = words.next().filter(is_name).filter(|_| interpreter.ends_with(b"/env"));
    for name in [interpreter].into_iter().chain(behind_env).map(OsStr::from_bytes) {
        locate(name).map_err(|why| format!("its interpreter {}: {why}", name.display()))?;
    }
    Ok(path)
}

/// Checks that this user may execute a file.
pub fn check(path: &Path) -> Result<(), String> {
    if !path.metadata().map_err(|error| error.to_string())?.is_file() {
        return Err("it is no file".into());
    }
    access(path, Access::EXEC_OK).map_err(|_| "it is not executable".into())
}

fn locate(name: &OsStr) -> Result<PathBuf, String> {
    if name.as_bytes().contains(&b'/') {
        return check(name.as_ref()).map(|()| name.into());
    }
    let folders = env::var_os("PATH").unwrap_or_else(|| "/usr/bin:/bin".into());
    let mut paths = env::split_paths(&folders).map(|folder| folder.join(name));
    paths.find(|it| check(it).is_ok()).ok_or_else(|| "it is not in $PATH".into())
}
