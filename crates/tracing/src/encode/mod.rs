//! Encodes an event as the value of a record: a JSON object of limited size with unique names.
//!
//! | module | contents |
//! |---|---|
//! | `json` | values within a size limit |
//! | `fields` | the fields of an event or a span |
//! | `scratch` | reusable buffers of each thread |
//! | `object` | assembling the whole object |

mod fields;
mod json;
mod object;
mod scratch;
#[cfg(test)]
mod tests;

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::SystemTime,
};

use tracing::{
    Event, Level, Subscriber,
    span::{Attributes, Id, Record},
};
use tracing_subscriber::{
    Registry,
    layer::Context,
    registry::{LookupSpan, Scope, SpanRef},
};

use self::{
    fields::{Fields, REDACTED, Taker},
    json::{Value, write_plainly, write_text},
    object::{Head, Object, is_reserved},
    scratch::{Scratch, lend},
};
use crate::{clock, entry::Entry, level::of_log, own_events::is_for_a_sink};

/// The maximum size of a key, in bytes.
const KEY_MAX: usize = 1 << 10;
/// The maximum size of the header `target`, in bytes.
const TARGET_MAX: usize = 256;

/// The JSON format of events.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub enum Format {
    /// `timestamp`, `level`, `target`, `message`, `fields` (an object), and `spans`. `spans` is a list of
    /// objects, outermost first, each with `name` and its fields.
    #[default]
    Plain,
    /// The Elastic Common Schema: `@timestamp`, `log.level`, `message`, `ecs.version`, `log.logger`. Fields
    /// of the event and its spans are at the top level if their name contains a dot, and in `labels`
    /// otherwise. If a name occurs more than once, the innermost field is used.
    Ecs,
}

/// The key of the records. Records with the same key go to the same partition, in order.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub enum Key {
    /// No key: records go to any partition.
    #[default]
    None,
    /// The target of the event.
    Target,
    /// The field `trace_id` or `trace.id` of the event, or of the innermost span that has one.
    TraceId,
    /// The field with this name of the event, or of the innermost span that has it.
    Field(String),
}

/// The settings for encoding events.
#[derive(Debug, Default)]
pub(crate) struct Encoding {
    pub(crate) format: Format,
    pub(crate) key: Key,
    /// Whether entries contain their target.
    pub(crate) target_header: bool,
    /// The maximum size of the value.
    pub(crate) max_event_bytes: usize,
    /// The names of fields whose values are replaced.
    pub(crate) redacted: Vec<String>,
    /// Fields that every event has.
    pub(crate) fields: Vec<(String, String)>,
    /// Whether events contain file and line.
    pub(crate) location: bool,
}

impl Encoding {
    /// Describes the first invalid setting.
    pub(crate) fn fault(&self) -> Option<String> {
        let mut names: Vec<&str> = self.fields.iter().map(|(name, _)| name.as_str()).collect();
        names.sort_unstable();
        if let Some(twice) = names.windows(2).find(|pair| pair[0] == pair[1]) {
            return Some(format!("the field {} is set twice", twice[0]));
        }
        if let Some(name) = names.into_iter().find(|name| is_reserved(self.format, name.as_bytes())) {
            return Some(format!(
                "a field cannot be called {name}, because every event already has a field with that name"
            ));
        }
        let fixed = self.fixed();
        if fixed.is_cut {
            return Some("there are more fixed fields than an event may have".into());
        }
        let bytes = fixed.text().len();
        let most = self.max_event_bytes / 4;
        (bytes > most).then(|| {
            format!(
                "the fixed fields need {bytes} bytes, but may use only a quarter of max_event_bytes: {most}"
            )
        })
    }

    /// Whether the value of a field must be replaced.
    fn is_redacted(&self, name: &str) -> bool {
        self.redacted.iter().any(|redacted| redacted == name)
    }

    fn fixed(&self) -> Fields {
        let mut fields = Fields::default();
        for (name, value) in &self.fields {
            fields.set(name, Value::Text(value), usize::MAX);
        }
        fields
    }
}

/// Encodes events.
pub(crate) struct Encoder {
    encoding: Encoding,
    fixed: Fields,
    /// The JSON names of the fields that can be the key.
    key_names: Vec<Vec<u8>>,
    /// Identifies this encoder's data in spans.
    id: u64,
    truncated: AtomicU64,
}

/// The data that encoders attach to a span: the encoded fields, per encoder id.
struct OfSpan(Vec<(u64, Fields)>);

impl Encoder {
    pub(crate) fn new(encoding: Encoding) -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let names: &[&str] = match &encoding.key {
            Key::None | Key::Target => &[],
            Key::TraceId => &["trace_id", "trace.id"],
            Key::Field(name) => &[name],
        };
        let in_json = |name: &&str| {
            let mut json = Vec::new();
            write_text(&mut json, usize::MAX, Value::Text(name));
            json
        };
        let is_told = |name: &&&str| !encoding.is_redacted(name);
        let key_names = names.iter().filter(is_told).map(in_json).collect();
        Self {
            fixed: encoding.fixed(),
            key_names,
            id: NEXT.fetch_add(1, Ordering::Relaxed),
            truncated: AtomicU64::new(0),
            encoding,
        }
    }

    pub(crate) fn max_event_bytes(&self) -> usize {
        self.encoding.max_event_bytes
    }

    /// The number of truncated events.
    pub(crate) fn truncated(&self) -> u64 {
        self.truncated.load(Ordering::Relaxed)
    }

    /// Counts a truncated event.
    pub(crate) fn count_truncated(&self) {
        self.truncated.fetch_add(1, Ordering::Relaxed);
    }

    /// Encodes an event of `tracing`, with its spans.
    pub(crate) fn event<S>(
        &self,
        event: &Event<'_>,
        context: &Context<'_, S>,
        now: SystemTime,
        take: impl FnOnce(Entry<'_>),
    ) where
        S: Subscriber + for<'a> LookupSpan<'a>,
    {
        lend(|scratch| {
            let metadata = event.metadata();
            let Scratch { fields, message, location, .. } = scratch;
            let is_of_log = metadata.target() == "log";
            let location = is_of_log.then_some(location);
            event.record(&mut Taker { message: Some(message), location, ..self.taker(fields) });
            // Take the buffer out of `scratch` instead of allocating a new one.
            let location = std::mem::take(&mut scratch.location);
            let is_told = is_of_log && !location.target.is_empty();
            if is_told && !is_for_a_sink(&location.target) {
                return;
            }
            let head = Head {
                level: *metadata.level(),
                target: if is_told { &location.target } else { metadata.target() },
                file: if is_told { Some(location.file.as_str()) } else { metadata.file() },
                line: if is_told { location.line } else { metadata.line() },
                now,
            };
            self.put_together_in_spans(scratch, &head, || context.event_scope(event));
            self.give(scratch, &head, take);
            scratch.location = location;
        })
    }

    /// Encodes a panic, with the span in which it happened.
    pub(crate) fn panic<T>(
        &self,
        target: &str,
        message: &str,
        span: Option<SpanRef<'_, Registry>>,
        now: SystemTime,
        take: impl FnOnce(Entry<'_>) -> T,
    ) -> T {
        let head = Head { level: Level::ERROR, target, file: None, line: None, now };
        lend(|scratch| {
            self.say(scratch, Value::Text(message));
            self.put_together_in_spans(scratch, &head, || span.as_ref().map(SpanRef::scope));
            self.give(scratch, &head, take)
        })
    }

    /// Encodes a record of the `log` crate.
    pub(crate) fn log<T>(
        &self,
        record: &log::Record<'_>,
        now: SystemTime,
        take: impl FnOnce(Entry<'_>) -> T,
    ) -> T {
        let head = Head {
            level: of_log(record.level()),
            target: record.target(),
            file: record.file(),
            line: record.line(),
            now,
        };
        lend(|scratch| {
            let is_redacted = self.encoding.is_redacted("message");
            self.say(
                scratch,
                if is_redacted { Value::Text(REDACTED) } else { Value::Display(record.args()) },
            );
            // If the source fails, use the values that it has provided before.
            let _ = record.key_values().visit(&mut self.taker(&mut scratch.fields));
            self.find_key::<tracing_subscriber::Registry>(scratch, &head, []);
            self.put_together(scratch, &head, |_| {});
            self.give(scratch, &head, take)
        })
    }

    /// Encodes an event of the sink itself.
    pub(crate) fn own<T>(
        &self,
        level: Level,
        target: &str,
        message: &str,
        fields: &[(&str, u64)],
        now: SystemTime,
        take: impl FnOnce(Entry<'_>) -> T,
    ) -> T {
        let head = Head { level, target, file: None, line: None, now };
        lend(|scratch| {
            self.say(scratch, Value::Text(message));
            for (name, value) in fields {
                scratch.fields.set(name, Value::U64(*value), self.encoding.max_event_bytes);
            }
            self.find_key::<tracing_subscriber::Registry>(scratch, &head, []);
            self.put_together(scratch, &head, |_| {});
            self.give(scratch, &head, take)
        })
    }

    /// Encodes the fields of a new span.
    pub(crate) fn new_span<S>(&self, attributes: &Attributes<'_>, id: &Id, context: &Context<'_, S>)
    where
        S: Subscriber + for<'a> LookupSpan<'a>,
    {
        self.change_span(id, context, |fields| attributes.record(&mut self.taker(fields)));
    }

    /// Encodes fields that are recorded in a span later.
    pub(crate) fn record_in_span<S>(&self, id: &Id, values: &Record<'_>, context: &Context<'_, S>)
    where
        S: Subscriber + for<'a> LookupSpan<'a>,
    {
        self.change_span(id, context, |fields| values.record(&mut self.taker(fields)));
    }

    fn taker<'a>(&'a self, fields: &'a mut Fields) -> Taker<'a> {
        let name_as = match self.encoding.format {
            // `name` is the name of the span.
            Format::Plain => "field.name",
            Format::Ecs => "name",
        };
        Taker { encoding: &self.encoding, fields, message: None, location: None, name_as }
    }

    /// Changes this encoder's data in a span. The new fields are encoded before the span is locked, because
    /// their `Debug` implementation may log.
    fn change_span<S>(&self, id: &Id, context: &Context<'_, S>, encode: impl FnOnce(&mut Fields))
    where
        S: Subscriber + for<'a> LookupSpan<'a>,
    {
        let Some(span) = context.span(id) else { return };
        let mut new = Fields::default();
        encode(&mut new);
        let mut extensions = span.extensions_mut();
        if extensions.get_mut::<OfSpan>().is_none() {
            extensions.insert(OfSpan(Vec::new()));
        }
        let Some(OfSpan(kept)) = extensions.get_mut::<OfSpan>() else { return };
        match kept.iter_mut().find(|(encoder, _)| *encoder == self.id) {
            Some((_, fields)) => fields.replace_by(&new, self.encoding.max_event_bytes),
            None => kept.push((self.id, new)),
        }
    }

    /// Reads this encoder's data in a span, if there is any.
    fn of_span<'a, S, T>(&self, span: &SpanRef<'a, S>, look: impl FnOnce(&Fields) -> T) -> Option<T>
    where
        S: LookupSpan<'a>,
    {
        let extensions = span.extensions();
        let OfSpan(kept) = extensions.get::<OfSpan>()?;
        kept.iter().find(|(encoder, _)| *encoder == self.id).map(|(_, fields)| look(fields))
    }

    /// Sets the message of an event that does not come from `tracing`.
    fn say(&self, scratch: &mut Scratch, message: Value<'_>) {
        let written = write_text(&mut scratch.message, self.encoding.max_event_bytes, message);
        scratch.fields.is_cut |= written != json::Written::Whole;
    }

    /// Finds the key. `spans` start with the innermost.
    fn find_key<'a, S>(
        &self,
        scratch: &mut Scratch,
        head: &Head<'_>,
        spans: impl IntoIterator<Item = SpanRef<'a, S>>,
    ) where
        S: LookupSpan<'a> + 'a,
    {
        let Scratch { fields, key, .. } = scratch;
        if self.encoding.key == Key::Target {
            key.extend_from_slice(json::beginning(head.target, KEY_MAX).as_bytes());
        }
        if self.key_names.is_empty() {
            return;
        }
        let find = |fields: &Fields, key: &mut Vec<u8>| {
            let value = self.key_names.iter().find_map(|name| fields.get(name));
            value.map(|value| write_plainly(key, KEY_MAX, value)).is_some()
        };
        if !find(fields, key) {
            spans.into_iter().any(|span| self.of_span(&span, |fields| find(fields, key)) == Some(true));
        }
    }

    /// Finds the key and writes the event. `scope` returns its spans, innermost first.
    fn put_together_in_spans<'a, S>(
        &self,
        scratch: &mut Scratch,
        head: &Head<'_>,
        scope: impl Fn() -> Option<Scope<'a, S>>,
    ) where
        S: for<'b> LookupSpan<'b> + 'a,
    {
        self.find_key(scratch, head, scope().into_iter().flatten());
        if self.encoding.format == Format::Ecs {
            for span in scope().into_iter().flatten() {
                self.of_span(&span, |fields| {
                    scratch.fields.add_missing(fields, self.encoding.max_event_bytes);
                });
            }
            self.put_together(scratch, head, |_| {});
        } else {
            self.put_together(scratch, head, |object| {
                for span in scope().into_iter().flat_map(|spans| spans.from_root()) {
                    let is_found = self.of_span(&span, |fields| object.span(span.name(), Some(fields)));
                    if is_found.is_none() {
                        object.span(span.name(), None);
                    }
                }
            });
        }
    }

    /// Writes the event from its parts. `spans` writes the spans, in formats that list them separately.
    fn put_together(&self, scratch: &mut Scratch, head: &Head<'_>, spans: impl FnOnce(&mut Object<'_>)) {
        let Scratch { fields, message, out, clock, .. } = scratch;
        let mut object = Object::begin(out, &self.encoding, fields.is_cut);
        object.head(head, clock, message, &self.fixed);
        object.fields(fields, &self.fixed);
        spans(&mut object);
        if object.end() {
            self.count_truncated();
        }
    }

    fn give<T>(&self, scratch: &Scratch, head: &Head<'_>, take: impl FnOnce(Entry<'_>) -> T) -> T {
        let has_key = self.encoding.key == Key::Target || !scratch.key.is_empty();
        take(Entry {
            level: head.level,
            timestamp: clock::milliseconds(head.now),
            key: has_key.then_some(scratch.key.as_slice()),
            target: self.encoding.target_header.then(|| json::beginning(head.target, TARGET_MAX).as_bytes()),
            value: &scratch.out,
        })
    }
}
