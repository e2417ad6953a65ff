//! The result of a handler: a whole response, a stream of JSON lines, or an error.

use std::{
    fmt::Display,
    pin::Pin,
    task::{Context, Poll},
};

use bytes::Bytes;
use hyper::{
    Response, StatusCode,
    body::{Frame, Incoming, SizeHint},
    header::{self, HeaderName, HeaderValue},
};
use ottla_budget::Reservation;
use ottla_monitor::{Missing, Streamed};
use serde::Serialize;
use serde_json::{Value, json};
use tokio::sync::mpsc;

/// The console loads only its own files, and no other page may frame it.
const CONTENT_POLICY: &str = "default-src 'self'; img-src 'self' data:; object-src 'none'; base-uri 'none'; form-action 'self'; frame-ancestors 'none'";

/// The result of a handler.
pub(crate) type Answer = Result<Reply, Error>;

/// The whole response of a long poll. It is dropped when the client leaves.
pub(crate) type Later = Pin<Box<dyn Future<Output = Answer>>>;

/// A response.
pub(crate) struct Reply {
    pub(crate) status: StatusCode,
    content_type: HeaderValue,
    headers: Vec<(HeaderName, HeaderValue)>,
    body: Body,
    /// The connection sends this instead.
    pub(crate) later: Option<Later>,
}

impl Reply {
    pub(crate) fn text(content_type: &'static str, bytes: impl Into<Bytes>) -> Self {
        let content_type = HeaderValue::from_static(content_type);
        let body = Body::Whole(Some(bytes.into()));
        Self { status: StatusCode::OK, content_type, headers: Vec::new(), later: None, body }
    }

    /// The response of another server of ours. Its other headers are the same as here.
    pub(crate) fn forwarded(response: Response<Incoming>) -> Self {
        let content_type = response.headers().get(header::CONTENT_TYPE).cloned();
        let content_type = content_type.unwrap_or(HeaderValue::from_static("text/plain"));
        let kept = |name: HeaderName| response.headers().get(&name).map(|value| (name, value.clone()));
        let headers = [header::SET_COOKIE, header::WWW_AUTHENTICATE, header::CONTENT_SECURITY_POLICY]
            .into_iter()
            .filter_map(kept)
            .collect();
        let status = response.status();
        Self { status, content_type, headers, later: None, body: Body::Forwarded(response.into_body()) }
    }

    pub(crate) fn later(answer: Later) -> Self {
        Self { later: Some(answer), ..Self::text("application/json", "") }
    }

    pub(crate) fn with_type(self, content_type: &'static str) -> Self {
        Self { content_type: HeaderValue::from_static(content_type), ..self }
    }

    pub(crate) fn json(value: &Value) -> Self {
        Self::text("application/json", format!("{value}\n"))
    }

    /// An object that gets the field `missing` if it has gaps.
    pub(crate) fn partial(missing: &Missing, mut object: Value) -> Self {
        if !missing.is_empty() {
            object["missing"] = json!(missing);
        }
        Self::json(&object)
    }

    /// JSON without a [`Value`], which takes much more memory than its text.
    pub(crate) fn of(value: &impl Serialize) -> Answer {
        Ok(Self::text("application/json", serde_json::to_vec(value).map_err(Error::invalid)?))
    }

    /// JSON lines that `write` sends. It runs only while the client reads, and is dropped when the client leaves.
    pub(crate) fn lines<F: Future<Output = ()> + 'static>(write: impl FnOnce(Lines) -> F) -> Self {
        let (sender, lines) = mpsc::channel(1);
        Self::streamed("application/jsonl", (Box::pin(write(Lines(sender))), lines))
    }

    pub(crate) fn streamed(content_type: &'static str, (writer, pieces): Streamed) -> Self {
        Self { body: Body::Lines(Some(writer), pieces), ..Self::text(content_type, "") }
    }

    pub(crate) fn with_status(self, status: StatusCode) -> Self {
        Self { status, ..self }
    }

    pub(crate) fn with_header(mut self, name: HeaderName, value: HeaderValue) -> Self {
        self.headers.push((name, value));
        self
    }

    /// The length of a whole response in bytes; 0 for a stream.
    pub(crate) fn len(&self) -> usize {
        if let Body::Whole(Some(bytes)) = &self.body { bytes.len() } else { 0 }
    }

    /// Keeps `memory` until the response is written.
    pub(crate) fn holding(mut self, memory: Reservation) -> Self {
        if let Body::Whole(whole) = &mut self.body {
            *whole = whole.take().map(|bytes| holding(bytes, memory));
        }
        self
    }

    /// Ends a stream or a long poll when `end` reports that its user is revoked.
    pub(crate) fn until(mut self, end: impl Future<Output = ()> + 'static) -> Self {
        if let Some(answer) = self.later.take() {
            self.later = Some(Box::pin(async move {
                tokio::select! {
                    biased;
                    () = end => Err(Error::revoked()),
                    answer = answer => answer,
                }
            }));
        } else if let Body::Lines(writer, _) = &mut self.body
            && let Some(writing) = writer.take()
        {
            *writer = Some(Box::pin(async move {
                tokio::select! {
                    biased;
                    () = end => {}
                    () = writing => {}
                }
            }));
        }
        self
    }

    pub(crate) fn into_response(self) -> Response<Body> {
        let mut response = Response::new(self.body);
        *response.status_mut() = self.status;
        response.headers_mut().insert(header::CONTENT_TYPE, self.content_type);
        let always = [
            (header::CONTENT_SECURITY_POLICY, CONTENT_POLICY),
            (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
            (header::CACHE_CONTROL, "no-store"),
            // Otherwise nginx holds the lines of a stream back until its buffer is full.
            (header::HeaderName::from_static("x-accel-buffering"), "no"),
        ];
        for (name, value) in always {
            response.headers_mut().insert(name, HeaderValue::from_static(value));
        }
        for (name, value) in self.headers {
            response.headers_mut().insert(name, value);
        }
        response
    }
}

/// The same bytes, which keep a reservation or a permit until they are dropped.
pub(crate) fn holding(bytes: Bytes, held: impl Send + 'static) -> Bytes {
    Bytes::from_owner(Counted { bytes, _held: held })
}

struct Counted<T> {
    bytes: Bytes,
    _held: T,
}

impl<T> AsRef<[u8]> for Counted<T> {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Sends the lines of [`Reply::lines`].
pub(crate) struct Lines(mpsc::Sender<Bytes>);

impl Lines {
    /// Waits until the client can take the line.
    pub(crate) async fn send(&self, value: &Value) {
        self.send_bytes(format!("{value}\n").into()).await;
    }

    /// The same for a finished line.
    pub(crate) async fn send_bytes(&self, line: Bytes) {
        // The receiver is dropped only together with the caller.
        let _ = self.0.send(line).await;
    }
}

/// Why a request failed, in words for people.
#[derive(Debug)]
pub(crate) struct Error {
    pub(crate) status: StatusCode,
    pub(crate) message: String,
    /// Whether the memory budget had no space at that moment.
    pub(crate) is_short_of_memory: bool,
}

impl Error {
    pub(crate) fn new(status: StatusCode, message: impl Display) -> Self {
        Self { status, message: message.to_string(), is_short_of_memory: false }
    }

    pub(crate) fn invalid(message: impl Display) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    pub(crate) fn forbidden(message: impl Display) -> Self {
        Self::new(StatusCode::FORBIDDEN, message)
    }

    pub(crate) fn revoked() -> Self {
        Self::new(StatusCode::UNAUTHORIZED, "the user was removed or disconnected, or its login has expired")
    }

    pub(crate) fn not_found(message: impl Display) -> Self {
        Self::new(StatusCode::NOT_FOUND, message)
    }

    pub(crate) fn to_json(&self) -> Value {
        json!({ "error": self.message })
    }

    /// The same request can succeed later.
    pub(crate) fn unavailable(message: impl Display) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, message)
    }
}

impl From<Error> for Reply {
    fn from(error: Error) -> Self {
        Self::json(&error.to_json()).with_status(error.status)
    }
}

/// The body of a response.
pub(crate) enum Body {
    Whole(Option<Bytes>),
    /// The writer until it has finished, and its lines.
    Lines(Option<Pin<Box<dyn Future<Output = ()>>>>, mpsc::Receiver<Bytes>),
    Forwarded(Incoming),
}

impl hyper::body::Body for Body {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let next = match self.get_mut() {
            Self::Whole(bytes) => Poll::Ready(bytes.take()),
            Self::Lines(writer, lines) => {
                writer.take_if(|writer| writer.as_mut().poll(context).is_ready());
                lines.poll_recv(context)
            }
            Self::Forwarded(body) => return Pin::new(body).poll_frame(context),
        };
        next.map(|bytes| bytes.map(|bytes| Ok(Frame::data(bytes))))
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Whole(bytes) => SizeHint::with_exact(bytes.as_ref().map_or(0, Bytes::len) as u64),
            Self::Lines(..) => SizeHint::new(),
            Self::Forwarded(body) => body.size_hint(),
        }
    }
}
