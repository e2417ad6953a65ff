//! Replaces `~` at the start of a path with the home directory. A shell does not do that in a file, or in `--data=~/x`.

use std::{
    env,
    path::{Path, PathBuf},
};

/// The path that the user means. If the working directory has that very path under a directory named `~`, it stays as it
/// is. So the broker notices data there and refuses to start, instead of starting empty in the home directory.
pub fn expand(path: impl Into<PathBuf>) -> PathBuf {
    let path = path.into();
    at_home(&path).filter(|_| path.symlink_metadata().is_err()).unwrap_or(path)
}

/// The path in the home directory. `None` if it does not start with `~`, or if the user has no home directory.
pub fn at_home(path: &Path) -> Option<PathBuf> {
    let rest = path.strip_prefix("~").ok()?;
    Some(env::home_dir()?.join(rest))
}

/// Like [`expand`], for the value of a setting. Only settings whose names end in `.location` are paths.
pub fn expand_setting(setting: &str, value: String) -> String {
    if !setting.ends_with(".location") || !value.trim().starts_with('~') {
        return value;
    }
    expand(value.trim()).into_os_string().into_string().unwrap_or(value)
}
