//! The machine's users that `ottla init --service` writes files for.
//!
//! They come from `/etc/passwd`, because a static binary cannot load the plugins for other sources.

use std::{env, fs, io, path::PathBuf};

/// A user of the machine.
pub struct Account {
    pub uid: u32,
    pub gid: u32,
    pub home: PathBuf,
}

impl Account {
    pub fn named(name: &str) -> Option<Self> {
        let users = fs::read("/etc/passwd").ok()?;
        String::from_utf8_lossy(&users).lines().find_map(|line| match Vec::from_iter(line.split(':'))[..] {
            [user, _, uid, gid, _, home, ..] if user == name => {
                Some(Self { uid: uid.parse().ok()?, gid: gid.parse().ok()?, home: home.into() })
            }
            _ => None,
        })
    }

    /// The user who has called sudo, unless that is root.
    pub fn behind_sudo() -> Option<Self> {
        Self::named(&env::var("SUDO_USER").ok()?).filter(|account| account.uid != 0)
    }

    /// Runs `work` as this user, so that new files belong to the user, and a link cannot lead root to another file.
    /// The process must be root's.
    pub fn act<T>(&self, work: impl FnOnce() -> T) -> io::Result<T> {
        let check = |result| if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) };
        let gid = rustix::process::getegid().as_raw();
        // SAFETY: these calls take no pointers.
        unsafe { check(libc::setegid(self.gid)).and_then(|()| check(libc::seteuid(self.uid))) }?;
        let outcome = work();
        // SAFETY: as above.
        unsafe { check(libc::seteuid(0)).and_then(|()| check(libc::setegid(gid))) }?;
        Ok(outcome)
    }
}
