//! Advice for a container whose user or read-only root keeps the broker from writing.

use std::{env, fs, path::Path};

use ottla_cli::terminal::quoted;
use ottla_server::config::Config;
use rustix::{
    fs::{Access, StatVfsMountFlags, access, statvfs},
    io::Errno,
    process::{getgid, getuid},
};

/// How to make the data directory writable. `None` if it is, and so is everything directly in it.
pub fn data_advice(data: &Path) -> Option<String> {
    let nearest = data.ancestors().find(|it| it.exists()).unwrap_or(Path::new("."));
    let entries = fs::read_dir(data).into_iter().flatten().flatten().map(|it| it.path());
    let mut paths = [nearest.into()].into_iter().chain(entries.filter(|it| !it.ends_with("lost+found")));
    let (user, group) = (getuid().as_raw(), getgid().as_raw());
    let data = data.display().to_string();
    let data = quoted(&data);
    if statvfs(nearest).is_ok_and(|it| it.f_flag.contains(StatVfsMountFlags::RDONLY)) {
        return Some(format!("Mount a writable volume at {data}, as with `-v ottla:{data}`."));
    }
    let path = paths.find(|path| access(path, Access::WRITE_OK) == Err(Errno::ACCESS))?;
    Some(format!(
        "The container runs as {user}:{group}, who cannot write to {}. Run `chown -R {user}:{group}` on the directory \
         that you mount at {data}, or run the container as its owner with --user. In Kubernetes, set fsGroup.",
        path.display()
    ))
}

/// For a broker of a cluster, which has no data directory for its temporary files.
pub fn temporary_directory_warning(config: &Config) -> Option<String> {
    let dir = env::temp_dir();
    let error = config.image.as_ref().and_then(|_| access(&dir, Access::WRITE_OK).err())?;
    let dir = dir.display();
    Some(format!(
        "cannot write temporary files to {dir}: {error}. Mount a volume there, or add `--tmpfs {dir}`"
    ))
}
