//! Why a command failed, what to try, and the exit code.

use std::{error::Error as _, fmt::Display, io, iter};

use ottla_client::{ErrorKind, error::Reason};
use ottla_text::urls::without_secrets;

/// The result of a command, or of one of its steps.
pub type Result<T = (), E = Failure> = std::result::Result<T, E>;

/// The exit codes. Their comments become `docs/reference/exit-codes.md`. The broker uses 4 and 5.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Exit {
    /// Everything was done, or the program that reads the output closed the pipe.
    Success = 0,
    /// The failure has no code of its own. For example, the broker refused a change.
    Failed = 1,
    /// A flag, a setting or the input is wrong.
    Usage = 2,
    /// The cluster cannot be reached, or did not answer in time. A change may still have been made.
    Unreachable = 3,
    /// `doctor` found a problem, nobody confirmed a change, or an open transaction hid records from `consume`.
    NeedsAttention = 6,
    /// Authentication failed, or a permission is missing.
    Denied = 7,
    /// A topic, partition, group, user, schema or setting does not exist.
    NotFound = 8,
    /// Ctrl-C ended the work early.
    Interrupted = 130,
}

/// An error for the user.
#[derive(Debug)]
pub struct Failure {
    /// The exit code.
    pub exit: Exit,
    /// Empty if there is nothing more to say.
    pub message: String,
    /// The name of Kafka's error code, if a broker has sent one.
    pub code_name: Option<&'static str>,
    pub(crate) hint: Option<String>,
    /// Whether TLS or SASL has failed.
    pub(crate) is_refused_login: bool,
}

impl Failure {
    /// A failure with this exit code.
    pub fn new(exit: Exit, message: impl Display) -> Self {
        Self { exit, message: message.to_string(), code_name: None, hint: None, is_refused_login: false }
    }

    /// A failure with [`Exit::Failed`].
    pub fn other(message: impl Display) -> Self {
        Self::new(Exit::Failed, message)
    }

    /// A failure with [`Exit::Usage`].
    pub fn usage(message: impl Display) -> Self {
        Self::new(Exit::Usage, message)
    }

    /// A failed write to the standard output. A closed pipe ends the command quietly.
    pub fn output(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::BrokenPipe => Self::new(Exit::Success, ""),
            _ => Self::other(format!("cannot write the output: {error}")),
        }
    }

    /// Says what to try, as a sentence.
    pub fn hint(self, hint: impl Display) -> Self {
        Self { hint: Some(hint.to_string()), ..self }
    }

    /// Says where it happened.
    pub fn within(self, place: &str) -> Self {
        Self { message: format!("{place}: {}", self.message), ..self }
    }
}

/// A client's error, and then those of its causes that are the client's errors too.
pub fn causes(error: &ottla_client::Error) -> impl Iterator<Item = &ottla_client::Error> {
    iter::successors(Some(error), |it| (*it).source()?.downcast_ref())
}

/// The text of a client's error, with plain words in place of the alert about an expired certificate.
pub fn in_words(error: &ottla_client::Error) -> String {
    let text = error.to_string();
    let alert = causes(error).last().filter(|it| is_expired_client(it));
    match alert.and_then(|it| text.split_once(&it.to_string())) {
        Some((start, _)) => {
            format!(
                "{start}the broker refuses the client's certificate, because it has expired or is not valid yet"
            )
        }
        None => text,
    }
}

fn is_expired_client(error: &ottla_client::Error) -> bool {
    error.reason() == Some(Reason::ClientCertificateExpired)
}

impl From<ottla_client::Error> for Failure {
    fn from(error: ottla_client::Error) -> Self {
        let code_name = error.code_name();
        let lacks_permission = code_name.is_some_and(|it| it.ends_with("AUTHORIZATION_FAILED"));
        let (exit, hint) = match (code_name.unwrap_or_default(), error.kind()) {
            ("TOPIC_ALREADY_EXISTS", _) => (Exit::Failed, "Add --if-not-exists to accept an existing topic."),
            ("INVALID_REPLICATION_FACTOR", _) => {
                (Exit::Failed, "Each replica needs a broker. `ottla cluster describe` lists the brokers.")
            }
            ("INVALID_CONFIG", _) => {
                (Exit::Usage, "`ottla config get` shows the values of a topic, broker or group.")
            }
            ("NON_EMPTY_GROUP" | "GROUP_SUBSCRIBED_TO_TOPIC", _) => (
                Exit::Failed,
                "Stop the members, and a queue's HTTP workers. `ottla group describe` lists the members.",
            ),
            ("GROUP_ID_NOT_FOUND", _) => (Exit::NotFound, "`ottla group list` lists the groups."),
            ("INCONSISTENT_CLUSTER_ID", _) => (
                Exit::Unreachable,
                "The command has left that broker alone. `ottla doctor` checks the advertised addresses.",
            ),
            ("SECURITY_DISABLED", _) => (Exit::Failed, "Set authorizer.class.name on the brokers."),
            _ if lacks_permission => {
                (Exit::Denied, "An administrator can grant the permission with `ottla acl add`.")
            }
            (_, ErrorKind::Auth) if is_expired_client(&error) => {
                (Exit::Denied, "Replace the file of ssl.certificate.location or ssl.keystore.location.")
            }
            (_, ErrorKind::Auth) => {
                (Exit::Denied, "Check the settings for TLS and SASL in the profile, or set them with -X.")
            }
            (_, ErrorKind::UnknownTopic) => (Exit::NotFound, "`ottla topic list` lists the topics."),
            (_, ErrorKind::OffsetOutOfRange) => (Exit::Failed, "`ottla topic describe` shows the offsets."),
            (_, ErrorKind::Timeout | ErrorKind::Retriable) => {
                (Exit::Unreachable, "`ottla doctor` looks for the cause, and --timeout allows more time.")
            }
            (_, ErrorKind::UnsupportedVersion) => {
                (Exit::Failed, "`ottla cluster api-versions` shows what the brokers support.")
            }
            (_, ErrorKind::Config) => return Self::usage(error),
            _ => return Self { code_name, ..Self::other(error) },
        };
        let is_refused_login = exit == Exit::Denied && !lacks_permission;
        // A broker repeats an invalid value, which may be a secret URL under the wrong name.
        let message = in_words(&error);
        let message = if code_name == Some("INVALID_CONFIG") { without_secrets(&message) } else { message };
        Self { code_name, is_refused_login, ..Self::new(exit, message).hint(hint) }
    }
}
