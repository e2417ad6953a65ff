//! The variables, files and mounts of the container.

use std::{
    collections::BTreeMap,
    env, fs,
    io::{self, Read},
    path::{Path, PathBuf},
};

use ottla_text::{Fallback, decode};

use crate::write_access;

/// The maximum size of a file with settings or users.
const FILE_BYTES_MAX: u64 = 16 << 20;

pub struct Container {
    /// `/`, except in tests.
    root: PathBuf,
    variables: BTreeMap<String, String>,
    mounts: Vec<Mount>,
}

#[derive(Clone)]
struct Mount {
    path: PathBuf,
    /// Whether the engine has created the volume by itself. Such a volume does not outlast `docker compose down`.
    is_anonymous: bool,
}

impl Container {
    pub fn of_process() -> Self {
        let variables =
            env::vars_os().map(|(name, value)| (name.display().to_string(), value.display().to_string()));
        Self::new("/".into(), variables.collect())
    }

    pub(crate) fn new(root: PathBuf, variables: BTreeMap<String, String>) -> Self {
        let table = fs::read(root.join("proc/self/mountinfo")).unwrap_or_default();
        let mounts = String::from_utf8_lossy(&table).lines().filter_map(Mount::parse).collect();
        Self { root, variables, mounts }
    }

    pub(crate) fn without(&self, names: &[&str]) -> Self {
        let mut variables = self.variables.clone();
        variables.retain(|name, _| !names.contains(&name.as_str()));
        Self { root: self.root.clone(), variables, mounts: self.mounts.clone() }
    }

    pub(crate) fn variables(&self) -> impl Iterator<Item = (&str, &str)> {
        self.variables.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// The value of a variable, unless it is empty.
    pub(crate) fn variable(&self, name: &str) -> Option<&str> {
        self.variables.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// The path under which this process finds a path of the container.
    pub(crate) fn locate(&self, path: impl AsRef<Path>) -> PathBuf {
        let path = path.as_ref();
        path.strip_prefix("/").map_or_else(|_| path.into(), |relative| self.root.join(relative))
    }

    /// Whether a path exists. A path that this user may not look at counts too, so that reading it reports the cause.
    pub(crate) fn may_have(&self, path: impl AsRef<Path>) -> bool {
        self.locate(path).try_exists().unwrap_or(true)
    }

    pub(crate) fn has(&self, path: impl AsRef<Path>) -> bool {
        self.locate(path).exists()
    }

    /// Reads a text file. The error is a whole message.
    pub(crate) fn read(&self, path: &str) -> Result<String, String> {
        let mut bytes = Vec::new();
        let read = fs::File::open(self.locate(path))
            .and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes));
        match read {
            Err(error) if error.kind() == io::ErrorKind::IsADirectory => Err(format!(
                "{path} is a directory. Docker creates one if the mounted file is missing on the host"
            )),
            Err(error) => Err(format!("cannot read {path}: {error}")),
            Ok(length) if length as u64 == FILE_BYTES_MAX => {
                Err(format!("{path} must be smaller than {} MiB", FILE_BYTES_MAX >> 20))
            }
            Ok(_) => {
                decode(bytes, Fallback::Latin1).map_err(|error| format!("{path}:{}: {error}", error.line))
            }
        }
    }

    /// Reads a file that holds one password.
    pub(crate) fn read_secret(&self, path: &str) -> Result<String, String> {
        Ok(self.read(path)?.trim_end_matches(['\r', '\n']).into())
    }

    pub(crate) fn can_write(&self, dir: impl AsRef<Path>) -> bool {
        write_access::can_write(&self.locate(dir))
    }

    /// Whether anything is mounted at exactly this path.
    pub(crate) fn is_mount(&self, path: impl AsRef<Path>) -> bool {
        self.mounts.iter().any(|mount| mount.path == path.as_ref())
    }

    /// The mount that holds a path, if the user has named its source.
    pub(crate) fn volume_of(&self, path: impl AsRef<Path>) -> Option<&Path> {
        let above = self.mounts.iter().filter(|mount| path.as_ref().starts_with(&mount.path));
        let nearest = above.max_by_key(|mount| mount.path.as_os_str().len())?;
        (!nearest.is_anonymous).then_some(&nearest.path)
    }
}

impl Mount {
    /// Reads a line of `mountinfo`. `None` for the root.
    fn parse(line: &str) -> Option<Self> {
        let mut fields = line.split(' ').skip(3);
        let source = fields.next()?;
        let path = fields.next().filter(|path| *path != "/")?;
        // Docker, Podman and containerd all name such a volume with 64 hexadecimal digits.
        let name = source.trim_end_matches("/_data").rsplit('/').next()?;
        let is_anonymous = name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit());
        Some(Self { path: path.replace("\\040", " ").into(), is_anonymous })
    }
}
