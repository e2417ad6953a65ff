//! The errors of a server. Their messages tell the operator what to do.

use std::{
    io,
    net::SocketAddr,
    path::{Path, PathBuf},
};

use ottla_engine::{SecurityError, StartError, groups::GroupError};
use ottla_storage_bucket::{
    BucketError, OpenError, claims::ClaimError, cuts::ChainError, restore::RestoreError,
};
use ottla_storage_cluster::{JoinError, database_errors};
use ottla_storage_local::{LocalStorageError, RealDisk};
use ottla_storage_objects::is_of_folder;

use crate::{config::ConfigError, declared_topics::NotCreated, exit};

const BUCKET_ADVICE: &str = "; check --bucket, the credentials, and an endpoint such as AWS_ENDPOINT_URL";

/// The reasons why a server does not start, or stops by itself.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The configuration is wrong.
    #[error("{0}")]
    Config(#[from] ConfigError),
    /// The broker cannot listen on an address.
    #[error("cannot listen on {0}: {1}; {advice}", advice = listen_advice(.1))]
    Listen(SocketAddr, io::Error),
    /// The same for an address of MQTT.
    #[error(
        "cannot listen for MQTT on {0}: {1}; stop the program that uses it, such as Mosquitto, or give --mqtt another address"
    )]
    ListenMqtt(SocketAddr, io::Error),
    /// The same for the HTTP address of a temporary server. Other servers run without HTTP then.
    #[error("cannot listen for HTTP on {0}: {1}; without http.listen, a temporary broker takes a free port")]
    ListenHttp(SocketAddr, io::Error),
    /// The same for `registry.listen`.
    #[error(
        "cannot listen for the schema registry on {0}: {1}; stop the registry that uses it, or give --registry another address"
    )]
    ListenRegistry(SocketAddr, io::Error),
    /// A temporary broker gets no directory.
    #[error("cannot create a directory in {}: {error}; set TMPDIR to a directory that this user can write to", parent.display())]
    TemporaryDirectory { parent: PathBuf, error: io::Error },
    /// The brokers of a temporary server do not react.
    #[error("{0}")]
    Stalled(String),
    /// The state of MQTT cannot be loaded.
    #[error("{0}")]
    Mqtt(#[from] ottla_mqtt::StartError),
    /// The builder was given no place for the data.
    #[error(
        "the server needs a place for its data: give the builder a data directory, a cluster or a storage"
    )]
    NoStorage,
    /// The data directory cannot be created or written.
    #[error("cannot write to the data directory {}: {error}; {advice}", dir.display(), advice = data_advice(error))]
    Data { dir: PathBuf, error: io::Error },
    /// The contents of the data directory cannot be used.
    #[error("{0}")]
    Open(#[from] LocalStorageError),
    /// The data directory cannot be opened, and its disk has no free inodes.
    #[error(
        "the disk of {} has no free inodes (see `df -i`): delete files that nobody needs, then start again; the start \
         failed with: {error}",
        dir.display()
    )]
    NoInodes { dir: PathBuf, error: Box<Error> },
    /// A single broker cannot use its bucket, or cannot restore from it.
    #[error("{0}{advice}", advice = bucket_advice(.0))]
    Bucket(OpenError),
    /// The broker cannot join its cluster.
    #[error("{0}{advice}", advice = join_advice(.0))]
    Join(#[from] JoinError),
    /// The data was secured, and this start would serve it to everyone. The text says how to start with authentication.
    #[error(
        "the data is secured, but no listener requires authentication. {0}. To serve the data to everyone, add --insecure \
         (secured.data=open); to give up its protection for good, add --set secured.data=forget"
    )]
    SecuredData(String),
    /// The topics cannot be loaded.
    #[error("{0}")]
    Start(#[from] StartError),
    /// The declared topics cannot be created.
    #[error("{0}")]
    Declared(#[from] NotCreated),
    /// The first user, or the removal of a user, cannot be stored.
    #[error("cannot store the users: {0}")]
    Admin(#[from] SecurityError),
    /// The groups cannot be loaded.
    #[error("{0}")]
    Groups(#[from] GroupError),
    /// The system refuses threads or random numbers.
    #[error("the system refused a resource that the broker needs: {0}")]
    System(io::Error),
    /// Storage failed while the broker was running.
    #[error("stopped, because {0}; all acknowledged records are in the data directory")]
    Fault(String),
    /// The broker has stopped, but its continuous backup is incomplete.
    #[error(
        "stopped, but the bucket lacks the last changes: {0}. All acknowledged records are in the data directory. Keep \
         it, and the next start uploads them"
    )]
    CopyIncomplete(String),
    /// The broker cannot stay in its cluster.
    #[error("stopped, because {0}")]
    Expelled(String),
}

impl Error {
    /// Names a lack of inodes in the data directory. The system reports it as a lack of space, and SQLite names no cause.
    pub(crate) fn in_directory(self, dir: &Path) -> Self {
        let is_in_use = matches!(self, Self::Open(LocalStorageError::InUse { .. }));
        if !is_in_use && RealDisk::lacks_inodes(dir) {
            Self::NoInodes { dir: dir.into(), error: Box::new(self) }
        } else {
            self
        }
    }

    /// Whether a later start may succeed without an operator: an address, the database or the bucket may only be late.
    #[doc(hidden)]
    pub fn may_pass(&self, is_in_cluster: bool) -> bool {
        match self {
            Self::Config(error) => error.is_unresolved,
            Self::Listen(_, error) | Self::ListenMqtt(_, error) | Self::ListenRegistry(_, error) => {
                error.kind() != io::ErrorKind::PermissionDenied
            }
            Self::Bucket(error) => outage(error).is_some(),
            Self::Join(error) => may_pass(error),
            Self::Start(StartError::Setting(..)) | Self::Mqtt(ottla_mqtt::StartError::Unreadable(_)) => false,
            // The database can go away again after the broker has joined.
            Self::Declared(error) => is_in_cluster && error.is_of_storage(),
            Self::Start(_) | Self::Admin(_) | Self::Mqtt(_) | Self::Groups(_) => is_in_cluster,
            _ => false,
        }
    }

    /// The exit code of `ottla serve`, as listed in `docs/reference/exit-codes.md`.
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Declared(error) if !error.is_of_storage() => exit::USAGE,
            Self::Config(_) | Self::NoStorage | Self::SecuredData(_) => exit::USAGE,
            Self::Bucket(
                OpenError::Claim(ClaimError::NoFence { .. })
                | OpenError::Restore(RestoreError::Claim(ClaimError::NoFence { .. })),
            ) => exit::USAGE,
            Self::Listen(..) | Self::ListenMqtt(..) | Self::ListenHttp(..) | Self::ListenRegistry(..) => {
                exit::NO_LISTENER
            }
            Self::Data { .. }
            | Self::TemporaryDirectory { .. }
            | Self::Open(_)
            | Self::NoInodes { .. }
            | Self::Bucket(_)
            | Self::Join(_)
            | Self::Start(_)
            | Self::Declared(_)
            | Self::Admin(_)
            | Self::Mqtt(_)
            | Self::Groups(_) => exit::UNUSABLE,
            Self::Fault(_) | Self::Expelled(_) | Self::CopyIncomplete(_) => exit::FAULT,
            Self::System(_) | Self::Stalled(_) => exit::FAILED,
        }
    }
}

impl From<OpenError> for Error {
    fn from(error: OpenError) -> Self {
        match error {
            OpenError::Local(error) => Self::Open(error),
            OpenError::Thread(error) => Self::System(error),
            OpenError::Restore(RestoreError::Refused(advice)) => Self::SecuredData(advice),
            error => Self::Bucket(error),
        }
    }
}

fn bucket_advice(error: &OpenError) -> &'static str {
    // A folder needs no credentials.
    if outage(error).is_some_and(|why| !is_of_folder(why)) { BUCKET_ADVICE } else { "" }
}

/// The reason, if the bucket has not answered or has refused a request.
fn outage(error: &OpenError) -> Option<&str> {
    match error {
        OpenError::Claim(ClaimError::Bucket(cause))
        | OpenError::Restore(
            RestoreError::Bucket(cause)
            | RestoreError::Chain(ChainError::Bucket(cause))
            | RestoreError::Claim(ClaimError::Bucket(cause)),
        ) => match cause {
            BucketError::Unavailable(why) => Some(why),
            _ => None,
        },
        _ => None,
    }
}

fn data_advice(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::AlreadyExists | io::ErrorKind::NotADirectory => {
            "a file with this name exists: use --data with a directory, which is created if it is missing"
        }
        io::ErrorKind::PermissionDenied => {
            "allow the user who runs ottla to write there, or use another directory with --data"
        }
        io::ErrorKind::ReadOnlyFilesystem => {
            "the file system is mounted read-only: use another directory with --data"
        }
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            "free some space, or use another directory with --data"
        }
        _ => "use another directory with --data",
    }
}

/// Advice for the operator of a broker that cannot join.
fn join_advice(error: &JoinError) -> &'static str {
    match error {
        JoinError::Database(lost) if database_errors::has_advice(lost) => "",
        JoinError::Database(_) => {
            "; check --cluster and PGPASSWORD. At the first start, the role needs CREATE on the database"
        }
        JoinError::Bucket(_) => BUCKET_ADVICE,
        _ => "",
    }
}

/// Whether a later attempt to join may succeed. In doubt it may: a bucket refuses good keys while the clock is wrong.
fn may_pass(error: &JoinError) -> bool {
    match error {
        JoinError::Database(lost) => !database_errors::is_permanent(lost),
        error => matches!(error, JoinError::Bucket(_) | JoinError::NoStandby),
    }
}

/// Advice for an address that cannot be bound.
pub fn listen_advice(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::AddrInUse => "stop the process that uses it, or use another port with --listen",
        io::ErrorKind::AddrNotAvailable => {
            "no network interface of this machine has that address: listen on 0.0.0.0 or [::], and set the address \
             for clients with --advertise"
        }
        io::ErrorKind::PermissionDenied => {
            "ports below 1024 need the capability CAP_NET_BIND_SERVICE: use a port from 1024 with --listen"
        }
        _ => "use another address with --listen",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_gets_no_advice_about_credentials() {
        for (why, advice) in [("/copy: Permission denied", ""), ("AccessDenied: no", BUCKET_ADVICE)] {
            let error = OpenError::Claim(ClaimError::Bucket(BucketError::Unavailable(why.into())));
            assert_eq!(Error::Bucket(error).to_string(), format!("cannot use the bucket: {why}{advice}"));
        }
    }

    #[test]
    fn errors_at_startup_contain_advice() {
        let address = SocketAddr::from(([127, 0, 0, 1], 80));
        let listen = |kind: io::ErrorKind| Error::Listen(address, kind.into()).to_string();
        let data = |kind: io::ErrorKind| Error::Data { dir: "d".into(), error: kind.into() }.to_string();
        for (message, beginning, advice) in [
            (
                listen(io::ErrorKind::AddrInUse),
                "cannot listen on 127.0.0.1:80: ",
                "stop the process that uses it",
            ),
            (listen(io::ErrorKind::PermissionDenied), "cannot listen on 127.0.0.1:80: ", "a port from 1024"),
            (listen(io::ErrorKind::AddrNotAvailable), "cannot listen on 127.0.0.1:80: ", "with --advertise"),
            (
                data(io::ErrorKind::AlreadyExists),
                "cannot write to the data directory d: ",
                "a file with this name",
            ),
            (data(io::ErrorKind::StorageFull), "cannot write to the data directory d: ", "free some space"),
        ] {
            assert!(message.starts_with(beginning) && message.contains(advice), "{message}");
        }
    }
}
