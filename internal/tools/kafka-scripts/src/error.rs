//! Why a script failed. An error names the exception that Kafka's script would print, because callers search for it.

use std::{fmt, process::ExitCode};

use ottla_cli_shared::{
    failure::{Exit, Failure},
    terminal,
};
use ottla_client::Error;

pub type Result<T = (), E = ScriptError> = std::result::Result<T, E>;

const ILLEGAL_ARGUMENT: &str = "java.lang.IllegalArgumentException";

pub enum ScriptError {
    /// The flags are wrong.
    Usage(String),
    Failed(Exception),
}

pub struct Exception {
    class: String,
    pub failure: Failure,
}

pub fn usage(message: impl Into<String>) -> ScriptError {
    ScriptError::Usage(message.into())
}

pub fn illegal_argument(message: impl fmt::Display) -> ScriptError {
    Failure::usage(message).into()
}

impl ScriptError {
    /// Prints the error. With a prefix, it also goes to the standard output.
    pub fn report(self, prefix: Option<&str>) -> ExitCode {
        match self {
            Self::Usage(message) => terminal::note(&message),
            Self::Failed(exception) => exception.report(prefix),
        }
        ExitCode::FAILURE
    }
}

impl Exception {
    pub fn report(self, prefix: Option<&str>) {
        if let Some(prefix) = prefix {
            // The standard error gets the same message.
            let _ = terminal::print(&format!("{prefix}{}\n", terminal::escaped(&self.failure.message)));
        }
        terminal::note(&self.to_string());
        if self.failure.exit == Exit::Denied {
            terminal::note_backslashes();
        }
    }

    pub fn with_message(mut self, message: String) -> Self {
        self.failure.message = message;
        self
    }
}

impl fmt::Display for Exception {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.class, self.failure.message)
    }
}

impl From<Failure> for Exception {
    fn from(failure: Failure) -> Self {
        let class = match (failure.code_name, failure.exit) {
            (_, Exit::Unreachable) => class_of("TIMEOUT"),
            (Some(code), _) => class_of(code),
            (None, Exit::Usage) => ILLEGAL_ARGUMENT.into(),
            (None, Exit::NotFound) => class_of("UNKNOWN_TOPIC_OR_PARTITION"),
            (None, Exit::Denied) => class_of("AUTHENTICATION"),
            (None, _) => "org.apache.kafka.common.KafkaException".into(),
        };
        Self { class, failure }
    }
}

impl From<Error> for Exception {
    fn from(error: Error) -> Self {
        Failure::from(error).into()
    }
}

impl<E: Into<Exception>> From<E> for ScriptError {
    fn from(error: E) -> Self {
        Self::Failed(error.into())
    }
}

/// Most of Kafka's exceptions have the name of their error code.
fn class_of(code: &str) -> String {
    let words = match code {
        "TOPIC_ALREADY_EXISTS" => "TOPIC_EXISTS",
        "INVALID_CONFIG" => "INVALID_CONFIGURATION",
        "NON_EMPTY_GROUP" => "GROUP_NOT_EMPTY",
        _ => code.trim_end_matches("_FAILED").trim_end_matches("_EXCEPTION").trim_end_matches("_ERROR"),
    };
    format!(
        "org.apache.kafka.common.errors.{}Exception",
        String::from_iter(words.split('_').map(capitalised))
    )
}

/// The word with only its first letter in upper case.
pub fn capitalised(word: &str) -> String {
    word.split_at_checked(1)
        .map_or_else(|| word.into(), |(first, rest)| first.to_uppercase() + &rest.to_lowercase())
}
