//! Finds out whether the container's user can write to a directory, and names the cure if not.

use std::{fs, os::unix::fs::MetadataExt, path::Path};

use ottla_engine::diagnostics::suggested_commands::quoted;
use rustix::{
    fs::{Access, StatVfsMountFlags, access, statvfs},
    io::Errno,
    process::{getegid, geteuid},
};

/// Whether this user can write into a directory, or can create it.
pub fn can_write(dir: &Path) -> bool {
    access(nearest_existing(dir), Access::WRITE_OK | Access::EXEC_OK).is_ok()
}

/// The end of a sentence about a directory that fails [`can_write`].
pub fn cause_and_cure(dir: &Path) -> String {
    let user = geteuid().as_raw();
    let cure = match nearest_existing(dir).metadata().map(|it| it.uid()) {
        Ok(owner) if owner != user && !is_read_only(dir) => {
            format!("run `chown -R {user}` on the mounted directory, or give the service `user: \"{owner}\"`")
        }
        _ => "mount a writable volume there".into(),
    };
    format!("user {user} cannot write there: {cure}")
}

/// How to make the data directory of a failed broker writable. `None` if it is, and so is everything directly in it.
pub fn data_advice(data: &Path) -> Option<String> {
    let shown = quoted(&data.to_string_lossy());
    if is_read_only(data) {
        return Some(format!("Mount a writable volume at {shown}, as with `-v ottla:{shown}`."));
    }
    let entries = fs::read_dir(data).into_iter().flatten().flatten().map(|it| it.path());
    let mut paths = [nearest_existing(data).to_owned()]
        .into_iter()
        .chain(entries.filter(|it| !it.ends_with("lost+found")));
    let path = paths.find(|path| access(path, Access::WRITE_OK) == Err(Errno::ACCESS))?;
    let user = user_and_group();
    Some(format!(
        "The container runs as {user}, who cannot write to {}. Run `chown -R {user}` on the directory \
         that you mount at {shown}, or run the container as its owner with --user. In Kubernetes, set fsGroup.",
        path.display()
    ))
}

/// The ids of this process, as `chown` takes them.
pub fn user_and_group() -> String {
    format!("{}:{}", geteuid().as_raw(), getegid().as_raw())
}

fn is_read_only(dir: &Path) -> bool {
    statvfs(nearest_existing(dir)).is_ok_and(|it| it.f_flag.contains(StatVfsMountFlags::RDONLY))
}

fn nearest_existing(dir: &Path) -> &Path {
    dir.ancestors().find(|it| it.exists()).unwrap_or(Path::new("."))
}
