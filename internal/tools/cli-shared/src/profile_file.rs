//! Lists and changes the profiles in their file. `profile.rs` reads the properties of one profile.
//!
//! A change touches only the lines that it is about, so comments and the order of the file stay. No error repeats a value, because
//! it may be a password.

use std::{
    env,
    fs::{self, DirBuilder, File},
    io::{self, Write},
    ops::Range,
    os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, fchown},
    path::{Path, PathBuf},
};

use toml::{
    Spanned,
    de::{DeTable, DeValue},
};

use crate::{
    client_properties::Pair,
    failure::{Exit, Failure, Result},
    home, lookup,
    text::{self, Fallback},
};

/// The key, above all sections, with the name of the profile that commands use by default.
const CURRENT: &str = "current-profile";

/// The text of a file of profiles. It is valid TOML.
pub struct ProfileFile {
    path: PathBuf,
    text: String,
}

/// The user's file of profiles.
pub fn path() -> Result<PathBuf> {
    path_at_home(env::home_dir())
}

/// The same for a user with another home directory.
pub fn path_at_home(home: Option<PathBuf>) -> Result<PathBuf> {
    find_path(home).ok_or_else(|| Failure::usage("set OTTLA_PROFILES to the file of profiles"))
}

/// The profile that commands use by default. A fault in the file counts only if the file names such a profile.
pub fn current() -> Result<Option<String>> {
    let file = path().ok().and_then(|path| Some(ProfileFile { text: read(&path).ok()?, path }));
    file.filter(|file| file.text.contains(CURRENT)).map_or(Ok(None), |file| file.current())
}

/// A string in TOML, with its quotes.
pub fn toml_string(text: &str) -> String {
    // The escapes of JSON are valid in TOML, which also forbids DEL.
    serde_json::Value::from(text).to_string().replace('\u{7f}', r"\u007f")
}

impl ProfileFile {
    /// Reads a file. A missing file has no profiles.
    pub fn read(path: &Path) -> Result<Self> {
        let is_missing = matches!(path.try_exists(), Ok(false));
        let text = if is_missing { String::new() } else { read(path)? };
        let file = Self { path: path.into(), text };
        file.parse()?;
        Ok(file)
    }

    /// Changes a file in one step, or not at all. Afterwards only its owner can read it.
    pub fn edit<T>(path: &Path, change: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        let failed = |error: io::Error| Failure::other(format!("cannot write {}: {error}", path.display()));
        // A symbolic link stays a link.
        let target = fs::canonicalize(path).or_else(|_| std::path::absolute(path)).map_err(failed)?;
        let dir = target.parent().unwrap_or(&target);
        DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(failed)?;
        let lock = File::open(dir).map_err(failed)?;
        // Some network file systems cannot lock a directory. The lock only orders commands that run at the same moment.
        let _ = lock.lock();
        let mut file = Self::read(path)?;
        let outcome = change(&mut file)?;
        file.parse().map_err(|_| Failure::other(format!("edit {} by hand for this", path.display())))?;
        replace(&target, &file.text).map_err(failed)?;
        Ok(outcome)
    }

    /// The names of the profiles, in alphabetical order.
    pub fn names(&self) -> Result<Vec<String>> {
        let profiles = self.parse()?.into_iter().filter(|(_, value)| value.get_ref().is_table());
        let mut names = Vec::from_iter(profiles.map(|(name, _)| name.get_ref().to_string()));
        names.sort();
        Ok(names)
    }

    /// The profile that commands use by default.
    pub fn current(&self) -> Result<Option<String>> {
        Ok(self.parse()?.get(CURRENT).and_then(|it| it.get_ref().as_str()).map(String::from))
    }

    /// Adds a profile at the end.
    pub fn add(&mut self, name: &str, properties: &[Pair]) -> Result {
        if name.is_empty() || name == CURRENT || name.contains(char::is_control) {
            return Err(Failure::usage(format!("a profile cannot have the name {name:?}")));
        }
        if self.parse()?.contains_key(name) {
            return Err(Failure::other(format!("{} already has a profile {name}", self.path.display()))
                .hint("Choose another name, or remove it first with `ottla profile remove`."));
        }
        let end = self.line_end();
        while !self.text.is_empty() && !self.text.ends_with(&end.repeat(2)) {
            self.text += end;
        }
        self.text += &format!("[{}]{end}", toml_key(name));
        for (name, value) in properties {
            self.text += &format!("{} = {}{end}", toml_key(name), toml_string(value));
        }
        Ok(())
    }

    /// Selects the profile that commands use by default, or none.
    pub fn set_current(&mut self, name: Option<&str>) -> Result {
        name.map(|name| self.check_exists(name)).transpose()?;
        let old = self.parse()?.get(CURRENT).filter(|it| it.get_ref().is_str()).map(Spanned::span);
        match (old, name.map(toml_string)) {
            (Some(old), Some(name)) => self.text.replace_range(old, &name),
            (Some(old), None) => self.remove_lines(&[old]),
            (None, Some(name)) => {
                let end = self.line_end();
                let gap = if self.text.starts_with(end) { "" } else { end };
                self.text.insert_str(0, &format!("{CURRENT} = {name}{end}{gap}"));
            }
            (None, None) => {}
        }
        Ok(())
    }

    /// Removes a profile. Comments on lines of their own stay, because they may be about the next profile.
    pub fn remove(&mut self, name: &str) -> Result {
        self.check_exists(name)?;
        if self.current()?.as_deref() == Some(name) {
            self.set_current(None)?;
        }
        let mut spans = Vec::new();
        if let Some((key, value)) = self.parse()?.get_key_value(name) {
            collect_spans(key.span(), value, &mut spans);
        }
        self.remove_lines(&spans);
        Ok(())
    }

    /// Fails if there is no such profile.
    pub fn check_exists(&self, name: &str) -> Result {
        let names = self.names()?;
        if names.iter().any(|it| it == name) {
            return Ok(());
        }
        let hint = lookup::suggestion(name, &names);
        Err(Failure::new(Exit::NotFound, format!("{} has no profile {name}", self.path.display()))
            .hint(hint.unwrap_or_else(|| "`ottla profile list` lists the profiles.".into())))
    }

    fn parse(&self) -> Result<DeTable<'_>> {
        parse(&self.path, &self.text)
    }

    fn line_end(&self) -> &'static str {
        if self.text.contains("\r\n") { "\r\n" } else { "\n" }
    }

    /// Removes each line that has a part of one of these ranges of bytes.
    fn remove_lines(&mut self, spans: &[Range<usize>]) {
        let mut is_marked = vec![false; self.text.len()];
        for span in spans {
            is_marked.get_mut(span.clone()).unwrap_or_default().fill(true);
        }
        let mut end = 0;
        let lines = self.text.split_inclusive('\n').filter(|line| {
            end += line.len();
            !is_marked[end - line.len()..end].contains(&true)
        });
        self.text = lines.collect();
    }
}

/// Collects the places of a key, its value, and everything in the value. The place of a section is its heading.
fn collect_spans(key: Range<usize>, value: &Spanned<DeValue<'_>>, spans: &mut Vec<Range<usize>>) {
    spans.extend([key, value.span()]);
    for (key, value) in value.get_ref().as_table().into_iter().flatten() {
        collect_spans(key.span(), value, spans);
    }
}

/// A key in TOML. A name with dots gets quotes, so that it cannot collide with a longer name.
pub fn toml_key(name: &str) -> String {
    let is_bare = !name.is_empty() && name.chars().all(|it| it.is_ascii_alphanumeric() || "-_".contains(it));
    if is_bare { name.into() } else { toml_string(name) }
}

fn replace(path: &Path, text: &str) -> io::Result<()> {
    let staged = path.with_added_extension(format!("{}.new", std::process::id()));
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(&staged)?;
    if let Ok(old) = fs::metadata(path) {
        // Root must not take the file from its owner. Other users cannot change the owner, and need not.
        let _ = fchown(&file, Some(old.uid()), Some(old.gid()));
    }
    let written = file.write_all(text.as_bytes()).and_then(|()| file.sync_all());
    written.and_then(|()| fs::rename(&staged, path)).inspect_err(|_| drop(fs::remove_file(&staged)))
}

/// The text of a file of profiles.
pub(crate) fn read(path: &Path) -> Result<String> {
    text::read_file(path, Fallback::Refuse)
}

/// Parses the text of a TOML file.
pub fn parse<'a>(path: &Path, text: &'a str) -> Result<DeTable<'a>> {
    let profiles = DeTable::parse(text).map_err(|error| {
        let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
        Failure::usage(format!("{}:{}: {}", path.display(), text::line_at_end(before), error.message()))
    })?;
    Ok(profiles.into_inner())
}

/// The file of profiles of the user with this home directory.
fn find_path(home: Option<PathBuf>) -> Option<PathBuf> {
    let variable = |name| env::var_os(name).filter(|it| !it.is_empty()).map(home::expand);
    let configuration = || variable("XDG_CONFIG_HOME").or_else(|| Some(home?.join(".config")));
    variable("OTTLA_PROFILES").or_else(|| Some(configuration()?.join("ottla/profiles.toml")))
}
