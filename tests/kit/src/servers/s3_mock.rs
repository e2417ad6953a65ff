//! A server with the API of S3 in memory, which imitates the habits of other stores. It checks no signatures.

use std::{
    collections::{BTreeMap, HashMap},
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    io::{self, BufRead, BufReader, Read, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    sync::Arc,
    thread,
    time::Duration,
};

use base64::{Engine, prelude::BASE64_STANDARD};
use md5::{Digest, Md5};
use ottla_records::crc::crc32c_append;
use ottla_storage::{Clock, SystemClock};
use parking_lot::Mutex;

use super::S3Server;

/// The ways in which a store differs from a plain bucket of Amazon.
#[derive(Clone, Copy, Debug, Default)]
pub struct Habits {
    /// The order of a listing.
    pub order: ListOrder,
    /// The parameter `start-after`. A store that applies it does so in its own order.
    pub start_after: Support,
    /// `start-after` is ignored unless it names an object.
    pub starts_only_after_objects: bool,
    /// The most keys of a page, if not 1000.
    pub page_keys: Option<usize>,
    /// `If-None-Match` and `If-Match` on uploads.
    pub conditions: Support,
    /// `If-Match` fails even with the right tag.
    pub never_matches_tags: bool,
    /// The number of conditional uploads of each key that get the status 409 and store nothing.
    pub conflicts: usize,
    /// The header with a CRC-32C. All stores check an MD5.
    pub crc32c: Support,
    /// A range comes with the status 200.
    pub sends_ranges_as_ok: bool,
    /// Objects have versions, and deleted keys take up room in the pages of a listing.
    pub keeps_versions: bool,
    /// Object Lock: each upload needs a checksum, and no version can be deleted.
    pub locks_versions: bool,
    /// No object can be overwritten or deleted.
    pub locks_objects: bool,
    /// A key takes one write a second.
    pub limits_writes: bool,
    /// The status and the code with which all uploads are refused.
    pub upload_error: Option<(u16, &'static str)>,
}

/// See [`Habits::order`].
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub enum ListOrder {
    /// By key.
    #[default]
    Key,
    /// By the time of the upload.
    Time,
    /// By a hash of the key.
    Hash,
}

/// How a store treats a header or a parameter.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub enum Support {
    /// It has its effect.
    #[default]
    Applied,
    /// The request succeeds without the effect.
    Ignored,
    /// The request gets the status 501.
    Refused,
}

/// A server with the bucket of [`URL`](Self::URL). Its threads end with the process.
pub struct S3Mock {
    address: SocketAddr,
    store: Arc<Mutex<Store>>,
}

impl S3Mock {
    /// The bucket, with a prefix.
    pub const URL: &str = "s3://ottla/events";

    /// Starts a server with an empty bucket.
    pub fn start(habits: Habits) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let store = Store {
            habits,
            objects: BTreeMap::new(),
            conflicts: BTreeMap::new(),
            writes: 0,
            listings: 0,
            clock: SystemClock::new(),
        };
        let mock =
            Self { address: listener.local_addr().expect("an address"), store: Arc::new(store.into()) };
        let store = mock.store.clone();
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let store = store.clone();
                thread::spawn(move || serve(&stream, &store));
            }
        });
        mock
    }

    /// AWS's environment variables with the endpoint and a key.
    pub fn variables(&self) -> Vec<(String, String)> {
        S3Server::variables_at(self.address)
    }

    /// Stores an empty object below the prefix, without a request.
    pub fn add(&self, key: &str) {
        self.store.lock().write(&format!("events/{key}"), Some(Vec::new()));
    }

    /// The keys below the prefix, in order.
    pub fn keys(&self) -> Vec<String> {
        let store = self.store.lock();
        let present = store.objects.iter().filter(|(_, object)| object.bytes.is_some());
        present.filter_map(|(key, _)| Some(key.strip_prefix("events/")?.into())).collect()
    }

    /// How many pages of listings were requested.
    pub fn listings(&self) -> usize {
        self.store.lock().listings
    }
}

struct Store {
    habits: Habits,
    objects: BTreeMap<String, Object>,
    /// How many conflicts each key has had.
    conflicts: BTreeMap<String, usize>,
    writes: u64,
    listings: usize,
    clock: SystemClock,
}

struct Object {
    /// `None` after a deletion.
    bytes: Option<Vec<u8>>,
    /// The number of its write. It is also its tag, its version, and its time in a listing.
    number: u64,
    written_at: Duration,
}

struct Request {
    method: String,
    key: String,
    /// The parameters, and the headers with names in lower case.
    fields: HashMap<String, String>,
    body: Vec<u8>,
}

/// The status, lines of headers, and the body.
type Response = (u16, String, Vec<u8>);
/// The status and the code.
type Refusal = (u16, &'static str);

const NOT_IMPLEMENTED: Refusal = (501, "NotImplemented");
const LOCKED: Refusal = (403, "ObjectLockedByBucketPolicy");

impl Store {
    fn answer(&mut self, request: &Request) -> Result<Response, Refusal> {
        match &*request.method {
            "GET" if request.key.is_empty() => self.list(request),
            "GET" | "HEAD" => self.get(request),
            "PUT" => self.put(request),
            _ => self.delete(request),
        }
    }

    fn get(&self, request: &Request) -> Result<Response, Refusal> {
        let (object, bytes) = self.find(&request.key).ok_or((404, "NoSuchKey"))?;
        let headers = self.headers(object.number);
        let Some((first, last)) = request.field("range").and_then(|it| it["bytes=".len()..].split_once('-'))
        else {
            return Ok((200, headers, bytes.to_vec()));
        };
        let [first, last] = [first, last].map(|it| it.parse::<usize>().expect("a position"));
        if first >= bytes.len() {
            return Err((416, "InvalidRange"));
        }
        let last = last.min(bytes.len() - 1);
        let headers = format!("{headers}Content-Range: bytes {first}-{last}/{}\r\n", bytes.len());
        Ok((if self.habits.sends_ranges_as_ok { 200 } else { 206 }, headers, bytes[first..=last].to_vec()))
    }

    fn put(&mut self, request: &Request) -> Result<Response, Refusal> {
        let habits = self.habits;
        habits.upload_error.map_or(Ok(()), Err)?;
        let crc = habits.crc32c.apply(request.field("x-amz-checksum-crc32c"))?;
        let md5 = request.field("content-md5");
        if habits.locks_versions && crc.or(md5).is_none() {
            return Err((400, "InvalidRequest"));
        }
        if crc.is_some_and(|it| it != BASE64_STANDARD.encode(crc32c_append(0, &request.body).to_be_bytes()))
            || md5.is_some_and(|it| it != BASE64_STANDARD.encode(Md5::digest(&request.body)))
        {
            return Err((400, "BadDigest"));
        }
        let must_be_new = habits.conditions.apply(request.field("if-none-match"))?.is_some();
        let tag = habits.conditions.apply(request.field("if-match"))?;
        if must_be_new && self.conflicts.get(&request.key).copied().unwrap_or(0) < habits.conflicts {
            *self.conflicts.entry(request.key.clone()).or_default() += 1;
            return Err((409, "ConditionalRequestConflict"));
        }
        let old = self.find(&request.key).map(|(object, _)| object);
        if habits.limits_writes
            && old.is_some_and(|it| self.clock.monotonic() - it.written_at < Duration::from_secs(1))
        {
            return Err((429, "TooManyRequests"));
        }
        let old_tag = old.filter(|_| !habits.never_matches_tags).map(|it| format!("\"{}\"", it.number));
        if (must_be_new && old.is_some()) || (tag.is_some() && tag != old_tag.as_deref()) {
            return Err((412, "PreconditionFailed"));
        }
        if habits.locks_objects && old.is_some() {
            return Err(LOCKED);
        }
        self.write(&request.key, Some(request.body.clone()));
        Ok((200, self.headers(self.writes), Vec::new()))
    }

    fn delete(&mut self, request: &Request) -> Result<Response, Refusal> {
        if self.habits.locks_objects {
            return Err(LOCKED);
        }
        if request.field("versionId").is_some() {
            return if self.habits.locks_versions {
                Err((403, "AccessDenied"))
            } else {
                Ok((204, String::new(), Vec::new()))
            };
        }
        let body = String::from_utf8_lossy(&request.body);
        let in_body = body.split("<Key>").filter_map(|it| Some(it.split_once("</Key>")?.0));
        let mut rows = String::new();
        for key in in_body.chain((request.method == "DELETE").then_some(&*request.key)) {
            if self.habits.keeps_versions {
                self.write(key, None);
            } else {
                self.objects.remove(key);
            }
            rows += &format!("<Deleted><Key>{key}</Key></Deleted>");
        }
        Ok((200, String::new(), format!("<DeleteResult>{rows}</DeleteResult>").into()))
    }

    fn list(&mut self, request: &Request) -> Result<Response, Refusal> {
        self.listings += 1;
        let habits = self.habits;
        let place = |key: &str| match habits.order {
            ListOrder::Key => key.to_owned(),
            ListOrder::Time => format!("{:016x}", self.objects.get(key).map_or(0, |it| it.number)),
            ListOrder::Hash => format!("{:016x}", BuildHasherDefault::<DefaultHasher>::new().hash_one(key)),
        };
        let after = habits.start_after.apply(request.field("start-after"))?;
        let after = after.filter(|key| !habits.starts_only_after_objects || self.find(key).is_some());
        let start = request.field("continuation-token").map(Into::into).or(after.map(place));
        let below = self.objects.iter().filter(|(key, _)| key.starts_with(&request.fields["prefix"]));
        let placed = below.map(|(key, object)| (place(key), (key, object)));
        let found = BTreeMap::from_iter(placed.filter(|(place, _)| Some(place) > start.as_ref()));
        let asked = request.field("max-keys").map_or(usize::MAX, |it| it.parse().expect("a number"));
        let count = asked.min(habits.page_keys.unwrap_or(1000));
        let mut xml = String::new();
        for (key, object) in found.values().take(count).filter(|(_, object)| object.bytes.is_some()) {
            let time = format!("2026-01-01T00:00:00.{:09}Z", object.number);
            xml += &format!(
                "<Contents><Key>{key}</Key><Size>0</Size><LastModified>{time}</LastModified></Contents>"
            );
        }
        if let Some(last) = found.keys().nth(count - 1).filter(|_| found.len() > count) {
            xml += &format!("<NextContinuationToken>{last}</NextContinuationToken>");
        }
        Ok((200, String::new(), format!("<ListBucketResult>{xml}</ListBucketResult>").into()))
    }

    fn find(&self, key: &str) -> Option<(&Object, &[u8])> {
        self.objects.get(key).and_then(|object| Some((object, object.bytes.as_deref()?)))
    }

    fn write(&mut self, key: &str, bytes: Option<Vec<u8>>) {
        self.writes += 1;
        let object = Object { bytes, number: self.writes, written_at: self.clock.monotonic() };
        self.objects.insert(key.into(), object);
    }

    fn headers(&self, number: u64) -> String {
        let version = if self.habits.keeps_versions { number.to_string() } else { "null".into() };
        format!(
            "ETag: \"{number}\"\r\nx-amz-version-id: {version}\r\nLast-Modified: Thu, 01 Jan 2026 00:00:00 GMT\r\n"
        )
    }
}

impl Support {
    /// The value, if it has an effect.
    fn apply(self, value: Option<&str>) -> Result<Option<&str>, Refusal> {
        match self {
            Self::Refused if value.is_some() => Err(NOT_IMPLEMENTED),
            _ => Ok(value.filter(|_| self == Self::Applied)),
        }
    }
}

impl Request {
    /// `None` at the end of the connection.
    fn read(stream: &mut BufReader<&TcpStream>) -> Option<Self> {
        let head = Vec::from_iter(stream.lines().map_while(Result::ok).take_while(|line| !line.is_empty()));
        let mut words = head.first()?.split(' ');
        let method = words.next()?;
        let target = words.next()?;
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        // Our keys have no other character that needs an escape.
        let parameters = query.split('&').filter_map(|it| it.split_once('='));
        let parameters = parameters.map(|(name, value)| (name.into(), value.replace("%2F", "/")));
        let headers = head.iter().filter_map(|line| line.split_once(": "));
        let fields: HashMap<String, String> =
            headers.map(|(name, value)| (name.to_lowercase(), value.into())).chain(parameters).collect();
        let mut body = vec![0; fields.get("content-length").map_or(Ok(0), |it| it.parse()).ok()?];
        stream.read_exact(&mut body).ok()?;
        let key = path.strip_prefix("/ottla")?.trim_start_matches('/').into();
        Some(Self { method: method.into(), key, fields, body })
    }

    fn field(&self, name: &str) -> Option<&str> {
        self.fields.get(name).map(String::as_str)
    }
}

fn serve(mut stream: &TcpStream, store: &Mutex<Store>) -> io::Result<()> {
    let mut reader = BufReader::new(stream);
    while let Some(request) = Request::read(&mut reader) {
        let (status, headers, body) = store.lock().answer(&request).unwrap_or_else(|(status, code)| {
            let xml = format!("<Error><Code>{code}</Code><Message>refused</Message></Error>");
            (status, String::new(), xml.into())
        });
        let head = format!("HTTP/1.1 {status} -\r\n{headers}Content-Length: {}\r\n\r\n", body.len());
        stream.write_all(&[head.as_bytes(), if request.method == "HEAD" { &[] } else { &body }].concat())?;
    }
    Ok(())
}
