//! Checks that the broker's user can read the files that the cluster needs. The command itself may run as root.

use std::{
    env,
    ffi::{CString, c_int},
    io,
    os::unix::{ffi::OsStrExt, fs::MetadataExt, process::CommandExt},
    path::{Path, PathBuf},
    process::Command,
};

use libc::{gid_t, uid_t};
use ottla_cli::doctor::{Check, Fault, Status};
use ottla_server::config::Config;
use ottla_storage_files::file_names::RUNNING_FILE;
use ottla_storage_local::STATE_FILE;

use super::copier::Target;

/// The settings that name a file for a listener with TLS.
const TLS_SETTINGS: [&str; 3] = ["ssl.keystore.location", "ssl.key.location", "ssl.truststore.location"];
/// The variables that name a file for the login at a bucket.
const BUCKET_VARIABLES: [&str; 5] = [
    "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
    "AWS_WEB_IDENTITY_TOKEN_FILE",
    "AZURE_FEDERATED_TOKEN_FILE",
    "GOOGLE_APPLICATION_CREDENTIALS",
    "SSL_CERT_FILE",
];
const GROUPS_MAX: usize = 1024;

const UNREADABLE: Fault = Fault {
    code: "file-unreadable",
    severity: Status::Problem,
    what: "The broker's user cannot read a file.",
    why: "This command reads it as root, but the cluster's broker would not start.",
    fix: "Give the file to that user with chown, and keep it in a directory that the user can enter, such as /etc/ottla.",
};

struct User {
    id: uid_t,
    group: gid_t,
    groups: Vec<gid_t>,
}

/// `None` unless the command runs as root, and the broker as another user.
pub(super) fn run(dir: &Path, config: &Config, target: &Target) -> Option<Check> {
    let user = User::of_broker(dir).filter(|it| it.id != 0 && rustix::process::geteuid().is_root())?;
    let mut check = Check::new("files", format!("tried to read the cluster's files as the user {}", user.id));
    for (purpose, file) in files(config, target) {
        let subject = file.display().to_string();
        match user.read_access(&file) {
            Err(error) if error.raw_os_error() == Some(libc::EACCES) => {
                check.find(&UNREADABLE, &subject, format!("it is for {purpose}"), String::new());
            }
            Err(error) => check.skip(&[format!("{subject}: {error}")]),
            Ok(()) => {}
        }
    }
    Some(check)
}

/// Each file, after its purpose.
fn files(config: &Config, target: &Target) -> Vec<(&'static str, PathBuf)> {
    let mut files =
        Vec::from_iter(target.database.files().into_iter().map(|it| ("the login at Postgres", it.into())));
    if config.settings.cluster.bucket.is_some() {
        files.extend(config.settings.bucket.key_file.iter().map(|it| ("bucket.key.location", it.into())));
        files.extend(
            BUCKET_VARIABLES.into_iter().filter_map(|name| Some((name, PathBuf::from(env::var_os(name)?)))),
        );
    }
    let listeners = config.listeners.iter().chain(&config.mqtt.listeners).filter(|it| it.protocol.tls);
    for settings in listeners.filter_map(|it| config.settings_of(&it.name).ok()) {
        for name in TLS_SETTINGS {
            let file = settings.given(name).map(|it| (name, PathBuf::from(it.to_string())));
            files.extend(file.filter(|it| !files.contains(it)));
        }
    }
    files.retain(|(_, file)| !file.as_os_str().is_empty());
    files
}

impl User {
    /// The owner of a file that the broker has created.
    fn of_broker(dir: &Path) -> Option<Self> {
        let about = [RUNNING_FILE, STATE_FILE].into_iter().find_map(|name| dir.join(name).metadata().ok())?;
        let mut groups: Vec<gid_t> = vec![0; GROUPS_MAX];
        let mut count = GROUPS_MAX as c_int;
        // SAFETY: no other thread calls `getpwuid`, so its entry stays valid. `groups` has space for `count` ids.
        let is_known = unsafe {
            libc::getpwuid(about.uid()).as_ref().is_some_and(|entry| {
                libc::getgrouplist(entry.pw_name, entry.pw_gid as _, groups.as_mut_ptr().cast(), &mut count)
                    >= 0
            })
        };
        groups.truncate(if is_known { count as usize } else { 0 });
        Some(Self { id: about.uid(), group: about.gid(), groups })
    }

    /// Asks the kernel in a child process with the user's ids, so that ACLs and links count. The child runs no program.
    fn read_access(&self, file: &Path) -> io::Result<()> {
        let path = CString::new(file.as_os_str().as_bytes())?;
        let Self { id, group, .. } = *self;
        let groups = self.groups.clone();
        let probe = move || -> io::Result<()> {
            // SAFETY: the closure owns the memory behind both pointers.
            unsafe {
                if libc::setgroups(groups.len() as _, groups.as_ptr()) == 0
                    && libc::setgid(group) == 0
                    && libc::setuid(id) == 0
                    && libc::access(path.as_ptr(), libc::R_OK) == 0
                {
                    libc::_exit(0);
                }
            }
            Err(io::Error::last_os_error())
        };
        let mut child = Command::new("/");
        // SAFETY: the closure neither allocates nor takes a lock.
        unsafe { child.pre_exec(probe) }.status().map(drop)
    }
}
