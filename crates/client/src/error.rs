//! [`Error`] and [`ErrorKind`], which tells the caller what to do.

use std::{error, fmt, sync::Arc};

use ottla_protocol::ErrorCode;

/// The kind of a failure.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The client has stopped retrying. The same call may succeed later.
    Retriable,
    /// The deadline has passed.
    Timeout,
    /// The memory budget has no space left for this kind of data. Space is freed as brokers acknowledge
    /// records.
    Backpressure,
    /// The record itself cannot be sent: it is too large, the partitioner chose no partition, or the broker
    /// rejects its content.
    InvalidRecord,
    /// The topic or partition does not exist.
    UnknownTopic,
    /// The requested offset is not, or no longer, in the log.
    OffsetOutOfRange,
    /// The broker does not accept the client's identity, or does not permit the request.
    Auth,
    /// A setting is invalid, or conflicts with another.
    Config,
    /// The broker is too old for this request, or records have a compression that this build does
    /// not support.
    UnsupportedVersion,
    /// The broker no longer accepts the producer's id or epoch, or the member of a group.
    Fenced,
    /// The transaction cannot commit. The same work may succeed in a new transaction.
    Abortable,
    /// The received data is damaged.
    DataCorruption,
    /// The client, or this part of it, is closed.
    Closed,
    /// The broker reported an error that fits no other kind.
    Broker,
}

impl ErrorKind {
    /// All kinds, in the order of their declaration.
    pub(crate) const ALL: [Self; 14] = [
        Self::Retriable,
        Self::Timeout,
        Self::Backpressure,
        Self::InvalidRecord,
        Self::UnknownTopic,
        Self::OffsetOutOfRange,
        Self::Auth,
        Self::Config,
        Self::UnsupportedVersion,
        Self::Fenced,
        Self::Abortable,
        Self::DataCorruption,
        Self::Closed,
        Self::Broker,
    ];

    /// The name used in metrics and logs.
    pub fn name(self) -> &'static str {
        match self {
            Self::Retriable => "retriable",
            Self::Timeout => "timeout",
            Self::Backpressure => "backpressure",
            Self::InvalidRecord => "invalid_record",
            Self::UnknownTopic => "unknown_topic",
            Self::OffsetOutOfRange => "offset_out_of_range",
            Self::Auth => "auth",
            Self::Config => "config",
            Self::UnsupportedVersion => "unsupported_version",
            Self::Fenced => "fenced",
            Self::Abortable => "abortable",
            Self::DataCorruption => "data_corruption",
            Self::Closed => "closed",
            Self::Broker => "broker",
        }
    }
}

impl fmt::Display for ErrorKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Tells apart failures that have the same [`ErrorKind`] and no error code of Kafka.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
#[non_exhaustive]
pub enum Reason {
    /// The broker requires TLS on this port, and the client has none.
    TlsRequired,
    /// The client has TLS, and the broker has none on this port.
    TlsNotOffered,
    /// The client does not accept the broker's certificate or name, or they have no version or cipher in common.
    TlsFailed,
    /// The broker refused the TLS handshake, usually because it requires a client certificate that it trusts.
    ClientCertificateRefused,
    /// The broker says that the client's certificate has expired, or is not valid yet.
    ClientCertificateExpired,
    /// The broker requires SASL on this port, and the client has none.
    SaslRequired {
        /// The strongest mechanism for passwords that the broker offers, as a value of `sasl.mechanism`.
        mechanism: Option<&'static str>,
    },
    /// The client has SASL, and the broker has none on this port.
    SaslNotOffered,
    /// The broker has no version of the API.
    MissingApi,
    /// The name of a property is unknown, and resembles no known name.
    UnknownSetting,
    /// A record found no space because its partition has taken nothing for a second. Other partitions of the topic work.
    PartitionUnavailable,
}

/// Whether a record that failed may still be in the log.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Written {
    /// The record is not in the log and never will be. You can send it again.
    No,
    /// Unknown: the record was sent, but no response confirmed or rejected it. It is in the log at most once.
    Maybe,
}

/// An error. Its text includes the texts of its causes, each once. [`source`](std::error::Error::source)
/// returns the cause itself.
///
/// `?` converts [`Rejected`](crate::producer::Rejected), [`SendError`](crate::producer::SendError),
/// [`CommitError`](crate::producer::CommitError) and [`RunError`] into this type.
///
/// Cloning is cheap, because one failure can affect many records.
#[derive(Clone)]
pub struct Error {
    inner: Arc<ErrorDetails>,
}

#[derive(Clone)]
struct ErrorDetails {
    kind: ErrorKind,
    code: Option<ErrorCode>,
    reason: Option<Reason>,
    written: Option<Written>,
    what: Box<str>,
    topic: Option<Arc<str>>,
    partition: Option<i32>,
    offset: Option<i64>,
    source: Option<Arc<dyn error::Error + Send + Sync>>,
}

impl Error {
    /// `what` says what happened, to which object, and what to do about it.
    pub(crate) fn new(kind: ErrorKind, what: impl Into<Box<str>>) -> Self {
        let inner = ErrorDetails {
            kind,
            code: None,
            reason: None,
            written: None,
            what: what.into(),
            topic: None,
            partition: None,
            offset: None,
            source: None,
        };
        Self { inner: Arc::new(inner) }
    }

    /// Like [`Error::new`], with the cause. It inherits code, reason, topic, partition and offset from there.
    pub(crate) fn because(
        kind: ErrorKind,
        what: impl Into<Box<str>>,
        source: impl Into<Box<dyn error::Error + Send + Sync>>,
    ) -> Self {
        Self::with_source(kind, what.into(), source.into())
    }

    fn with_source(kind: ErrorKind, what: Box<str>, source: Box<dyn error::Error + Send + Sync>) -> Self {
        let source: Arc<dyn error::Error + Send + Sync> = source.into();
        let what = with_cause(what, &source.to_string());
        let ours = source.downcast_ref::<Self>();
        let (topic, partition) = ours.map_or((None, None), |it| (it.inner.topic.clone(), it.partition()));
        let code = ours.and_then(|it| it.inner.code);
        let reason = ours.and_then(Self::reason);
        let offset = ours.and_then(Self::offset);
        let source = Some(source);
        let inner =
            ErrorDetails { kind, code, reason, written: None, what, topic, partition, offset, source };
        Self { inner: Arc::new(inner) }
    }

    /// The error of a record that failed because of this error.
    pub(crate) fn of_record(self, written: Written, what: impl Into<Box<str>>) -> Self {
        let mut error = Self::because(self.kind(), what, self);
        Arc::make_mut(&mut error.inner).written = Some(written);
        error
    }

    /// Sets the topic and the partition. The text stays the same.
    pub(crate) fn about(mut self, topic: &Arc<str>, partition: Option<i32>) -> Self {
        let inner = Arc::make_mut(&mut self.inner);
        inner.topic = Some(topic.clone());
        inner.partition = partition;
        self
    }

    /// The topic, if sending a record or reading a partition has failed.
    pub fn topic(&self) -> Option<&str> {
        self.inner.topic.as_deref()
    }

    /// The partition of that [`topic`](Self::topic). `None` for a record that failed before it had one.
    pub fn partition(&self) -> Option<i32> {
        self.inner.partition
    }

    /// If a consumer's position is not in the log: the offset at which it can continue without skipping a record. After a
    /// truncation, that is the first record that may differ from what was read. `None` if the topic or the cluster is a new one.
    pub fn offset(&self) -> Option<i64> {
        self.inner.offset
    }

    pub(crate) fn with_offset(mut self, offset: i64) -> Self {
        Arc::make_mut(&mut self.inner).offset = Some(offset);
        self
    }

    /// The kind of failure.
    pub fn kind(&self) -> ErrorKind {
        self.inner.kind
    }

    /// Kafka's name for the error with which a broker refused a batch, a password or a call of [`Admin`](crate::Admin),
    /// such as `TOPIC_ALREADY_EXISTS`. Other errors may lack it.
    pub fn code_name(&self) -> Option<&'static str> {
        self.inner.code?.name()
    }

    /// The code with which a broker refused the call.
    pub(crate) fn code(&self) -> Option<ErrorCode> {
        self.inner.code
    }

    pub(crate) fn with_code(mut self, code: ErrorCode) -> Self {
        Arc::make_mut(&mut self.inner).code = Some(code);
        self
    }

    /// The reason of this error or of its cause, if [`Reason`] has a name for it.
    pub fn reason(&self) -> Option<Reason> {
        self.inner.reason
    }

    pub(crate) fn with_reason(mut self, reason: Reason) -> Self {
        Arc::make_mut(&mut self.inner).reason = Some(reason);
        self
    }

    /// Changes the kind. Everything else stays the same.
    pub(crate) fn with_kind(mut self, kind: ErrorKind) -> Self {
        Arc::make_mut(&mut self.inner).kind = kind;
        self
    }

    /// Whether the failed record may still be in the log. `None` if the error is not about a record.
    pub fn written(&self) -> Option<Written> {
        self.inner.written
    }

    /// Converts a broker's error code. `doing` names the operation that was refused.
    pub(crate) fn refused(code: ErrorCode, doing: &str, reason: Option<&str>) -> Self {
        let kind = match code {
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION | ErrorCode::UNKNOWN_TOPIC_ID => ErrorKind::UnknownTopic,
            ErrorCode::OFFSET_OUT_OF_RANGE => ErrorKind::OffsetOutOfRange,
            ErrorCode::TOPIC_AUTHORIZATION_FAILED
            | ErrorCode::CLUSTER_AUTHORIZATION_FAILED
            | ErrorCode::GROUP_AUTHORIZATION_FAILED
            | ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED
            | ErrorCode::SASL_AUTHENTICATION_FAILED => ErrorKind::Auth,
            ErrorCode::FENCED_INSTANCE_ID
            | ErrorCode::FENCED_MEMBER_EPOCH
            | ErrorCode::ILLEGAL_GENERATION
            | ErrorCode::UNKNOWN_MEMBER_ID => ErrorKind::Fenced,
            ErrorCode::UNSUPPORTED_VERSION => ErrorKind::UnsupportedVersion,
            code if code.is_retriable() => ErrorKind::Retriable,
            _ => ErrorKind::Broker,
        };
        let error = match reason.filter(|reason| !reason.is_empty()) {
            Some(reason) => Self::new(kind, format!("{doing} was refused: {code}: {reason}")),
            None => Self::new(kind, format!("{doing} was refused: {code}")),
        };
        error.with_code(code)
    }
}

/// A handler's error keeps its kind. Topic and partition become those of the record that was being handled.
impl<E: Into<Error>> From<RunError<E>> for Error {
    fn from(error: RunError<E>) -> Self {
        match error {
            RunError::Consumer(error) => error,
            RunError::Handler { topic, partition, offset, error } => {
                let mut error = error.into().about(&topic, Some(partition));
                let what = RunError::Handler { topic, partition, offset, error: &error }.to_string();
                Arc::make_mut(&mut error.inner).what = what.into();
                error
            }
        }
    }
}

/// Appends the cause, unless the text already contains it.
fn with_cause(what: Box<str>, cause: &str) -> Box<str> {
    if what.contains(cause) { what } else { format!("{what}: {cause}").into() }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.inner.what)
    }
}

impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ErrorDetails { kind, written, what, topic, partition, offset, .. } = &*self.inner;
        f.debug_struct("Error")
            .field("kind", kind)
            .field("written", written)
            .field("what", what)
            .field("topic", topic)
            .field("partition", partition)
            .field("offset", offset)
            .finish()
    }
}

impl error::Error for Error {
    fn source(&self) -> Option<&(dyn error::Error + 'static)> {
        self.inner.source.as_deref().map(|source| source as _)
    }
}

/// Why a [`Run`](crate::consumer::Run) has ended early.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RunError<E> {
    /// A handler has failed.
    #[error("handling offset {offset} of partition {partition} of topic {topic:?} failed: {error:#}")]
    Handler {
        /// The topic of the record.
        topic: Arc<str>,
        /// Its partition.
        partition: i32,
        /// Its offset.
        offset: i64,
        /// The handler's error.
        error: E,
    },
    /// Receiving or the last commit has failed.
    #[error(transparent)]
    Consumer(#[from] Error),
}

#[cfg(test)]
mod tests {
    use std::{error::Error as _, io};

    use super::*;

    #[test]
    fn a_record_error_says_whether_the_record_was_written_and_keeps_its_cause() {
        let refused = io::Error::from(io::ErrorKind::ConnectionRefused);
        let connecting = Error::because(ErrorKind::Timeout, "no broker answered within 5 s", refused);
        assert_eq!(connecting.written(), None);
        let record = connecting.of_record(Written::No, "the record for orders-3 was not sent");
        assert_eq!((record.kind(), record.written()), (ErrorKind::Timeout, Some(Written::No)));
        let text = record.to_string();
        let cause = record.source().unwrap();
        assert!(
            text.starts_with("the record for orders-3 was not sent: no broker answered within 5 s: "),
            "{text}"
        );
        assert_eq!(text.matches("refused").count(), 1, "{text}");
        assert!(cause.to_string().starts_with("no broker answered within 5 s: "), "{cause}");
        // A cause that the text already contains is not repeated.
        let again = record.clone().of_record(Written::No, format!("it failed: {record}"));
        assert_eq!(again.to_string(), format!("it failed: {text}"));
        assert!(cause.source().unwrap().to_string().contains("refused"));
    }
}
