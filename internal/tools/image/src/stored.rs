//! Reads and changes the security of a data directory before its broker starts.

use std::{
    error::Error,
    fs::{self, File},
    io,
    os::unix::fs::DirBuilderExt,
    path::PathBuf,
};

use ottla_storage::{AccessMark, SecurityStore, UserRow};
use ottla_storage_files::data_dir::read_access;
use ottla_storage_local::RealDisk;
use ottla_storage_tools::IdleState;

/// An empty file. The tools for data directories know all names that begin like this one.
const ALLOW_EVERYONE_FILE: &str = "access.state.everyone";
/// An empty file that says that the broker is still new, although its data directory exists.
const UNUSED_FILE: &str = "access.state.unused";

pub struct Stored {
    pub dir: PathBuf,
    pub is_new: bool,
}

impl Stored {
    /// Whether an earlier start has found that a missing authorizer means what it means in Kafka.
    pub fn follows_kafka(&self) -> bool {
        self.dir.join(ALLOW_EVERYONE_FILE).exists()
    }

    pub fn set_follows_kafka(&self, follows_kafka: bool) -> io::Result<()> {
        self.set_mark(ALLOW_EVERYONE_FILE, follows_kafka)
    }

    /// Whether the directory is new, has only the users of an entry script, or is that of a refused broker without records.
    pub fn is_unused(&self) -> bool {
        self.is_new || self.dir.join(UNUSED_FILE).exists()
    }

    pub fn set_unused(&self, is_unused: bool) -> io::Result<()> {
        self.set_mark(UNUSED_FILE, is_unused)
    }

    fn set_mark(&self, name: &str, is_set: bool) -> io::Result<()> {
        let path = self.dir.join(name);
        match (path.exists(), is_set) {
            (false, true) => self.create_dir().and_then(|()| fs::write(path, ""))?,
            (true, false) => fs::remove_file(path)?,
            _ => return Ok(()),
        }
        File::open(&self.dir)?.sync_all()
    }

    /// Whether a broker has required authentication for this data.
    pub fn is_secured(&self) -> bool {
        matches!(read_access(&RealDisk::new(false), &self.dir), Some(AccessMark::Secured { .. }))
    }

    /// Whether somebody may rely on the broker to check permissions. Data that cannot be read counts too.
    pub fn may_have_rules(&self) -> bool {
        let has_rules = || -> Result<bool, Box<dyn Error>> {
            let rows = block_on(IdleState::open(&self.dir)?.security().load_security())??;
            Ok(!rows.users.is_empty() || !rows.acls.is_empty())
        };
        !self.is_new && (self.is_secured() || has_rules().unwrap_or(true))
    }

    /// `follows_kafka` counts only if these are the first users.
    pub fn add_users(&self, users: Vec<UserRow>, follows_kafka: bool) -> Result<(), Box<dyn Error>> {
        if !self.may_have_rules() {
            self.create_dir()?;
            self.set_follows_kafka(follows_kafka)?;
        }
        let state = IdleState::open_or_create(&self.dir)?;
        let stored = block_on(state.security().load_security())??;
        Ok(block_on(state.set_users(&stored, users))??)
    }

    fn create_dir(&self) -> io::Result<()> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.dir)
    }
}

fn block_on<T>(future: impl Future<Output = T>) -> io::Result<T> {
    Ok(tokio::runtime::Builder::new_current_thread().build()?.block_on(future))
}
