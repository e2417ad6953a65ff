//! A blocking connection for everything that is not measured: creating topics, and checking their state.

use std::{
    io::{self, Read, Write},
    net::{SocketAddr, TcpStream},
    thread,
    time::{Duration, Instant},
};

use ottla_bench_harness::{
    broker::{Broker, Kind},
    failure::{Doing, Result},
};

use crate::{
    frames::{
        self, groups,
        settings::{self, Resource},
        transactions::{self, Identity},
    },
    rows::Context,
};

const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;
const TOPIC_ALREADY_EXISTS: i16 = 36;
/// The time that asks ListOffsets for the latest offset.
const LATEST: i64 = -1;
/// The maximum length of a response in bytes.
const ANSWER_MAX: u32 = 64 << 20;
/// How long creating a topic may take, until every partition responds.
const TOPIC_TIMEOUT: Duration = Duration::from_secs(120);
/// How many group names to try until the broker coordinates all groups.
const GROUP_PROBES: usize = 200;

/// A connection that sends one frame at a time and waits for its response.
pub struct Client {
    stream: TcpStream,
}

impl Client {
    /// Connects. `timeout` is the limit for each response.
    pub fn connect(addr: SocketAddr, timeout: Duration) -> io::Result<Client> {
        let stream = TcpStream::connect_timeout(&addr, timeout)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(timeout))?;
        Ok(Client { stream })
    }

    /// Sends a frame, and returns the response including its length field.
    pub fn call(&mut self, frame: &[u8]) -> io::Result<Vec<u8>> {
        self.stream.write_all(frame)?;
        let mut length = [0; 4];
        self.stream.read_exact(&mut length)?;
        let size = u32::from_be_bytes(length);
        if size > ANSWER_MAX {
            return Err(io::Error::other(format!("the response has an invalid length: {size} bytes")));
        }
        let mut answer = length.to_vec();
        let read = (&self.stream).take(u64::from(size)).read_to_end(&mut answer)?;
        if read < size as usize {
            return Err(io::Error::other("the connection was closed within a response"));
        }
        Ok(answer)
    }
}

/// A topic to create.
#[derive(Clone)]
pub struct Topic {
    /// The name.
    pub name: String,
    /// The number of partitions.
    pub partitions: i32,
    /// `retention.bytes` for all partitions together. `None` keeps everything.
    pub retention_bytes: Option<i64>,
    /// `segment.bytes`.
    pub segment_bytes: u64,
    /// `max.message.bytes`. `None` keeps the default.
    pub batch_bytes_max: Option<usize>,
    /// `order.view`, which only Ottla has.
    pub view: Option<&'static str>,
    /// `schedule.target`, which only Ottla has.
    pub schedule_target: Option<&'static str>,
    /// `flush.messages`. `None` keeps the broker's setting.
    pub flush_messages: Option<i64>,
}

impl Topic {
    /// A topic with segments of 64 MiB, and a retention of 4 GiB for all partitions together.
    pub fn new(name: &str, partitions: i32) -> Topic {
        Topic {
            name: name.to_owned(),
            partitions,
            retention_bytes: Some(4 << 30),
            segment_bytes: 64 << 20,
            batch_bytes_max: None,
            view: None,
            schedule_target: None,
            flush_messages: None,
        }
    }

    /// The same with a name that no other user of this broker has.
    pub fn on(broker: &Broker, name: &str, partitions: i32) -> Topic {
        Topic::new(&broker.scoped(name), partitions)
    }

    /// The CreateTopics frame, with the settings of this topic.
    pub fn create_frame(&self) -> Vec<u8> {
        let retention = self.retention_bytes.map_or(-1, |bytes| bytes / i64::from(self.partitions));
        let mut settings = vec![
            ("segment.bytes", self.segment_bytes.to_string()),
            ("retention.bytes", retention.to_string()),
        ];
        settings.extend(self.batch_bytes_max.map(|bytes| ("max.message.bytes", bytes.to_string())));
        settings.extend(self.view.map(|view| ("order.view", view.to_owned())));
        settings.extend(self.schedule_target.map(|target| ("schedule.target", target.to_owned())));
        settings.extend(self.flush_messages.map(|count| ("flush.messages", count.to_string())));
        frames::create_topics(&[&self.name], self.partitions, &settings)
    }
}

/// Creates a topic, and waits until every partition has a leader that responds.
///
/// Apache Kafka acknowledges CreateTopics before the partitions can be written to, and a broker that has just
/// started may refuse requests. So every step is repeated until it succeeds or the time is over.
pub fn create_topic(context: &Context, broker: &mut Broker, topic: &Topic) -> Result<()> {
    if broker.kind() == Kind::Floor {
        // The floor accepts any topic.
        return until_done(context, broker, "does not listen", |addr| TcpStream::connect(addr).map(|_| None));
    }
    if broker.is_borrowed() {
        assert!(topic.name.starts_with(&broker.scoped("")), "{} may be another user's topic", topic.name);
        context.delete_later(broker.addr(), &topic.name);
    }
    let what = format!("did not create topic {}", topic.name);
    until_done(context, broker, &what, |addr| try_create(addr, topic))
}

/// Changes a setting of a topic.
pub fn alter_topic(addr: SocketAddr, name: &str, setting: &str, value: &str) -> Result<()> {
    let what = format!("set {setting} of topic {name}");
    let mut client = Client::connect(addr, TOPIC_TIMEOUT).doing(&what)?;
    let answer = client.call(&settings::alter(Resource::Topic, name, &[(setting, value)])).doing(&what)?;
    Ok(groups::expect_none(&what, settings::read_altered(&answer).doing(&what)?)?)
}

/// Deletes a topic, if it exists.
pub fn delete_topic(addr: SocketAddr, name: &str) -> Result<()> {
    let what = format!("delete topic {name}");
    let mut client = Client::connect(addr, TOPIC_TIMEOUT).doing(&what)?;
    let answer = client.call(&frames::delete_topics(&[name.to_owned()])).doing(&what)?;
    match frames::read_all_deleted(&answer, 1).doing(&what)? {
        UNKNOWN_TOPIC_OR_PARTITION => Ok(()),
        code => Ok(groups::expect_none(&what, code)?),
    }
}

/// Waits until the broker coordinates every group. Apache Kafka creates its topic for groups on the first
/// request, and loads each of the 50 partitions of this topic separately.
pub fn await_groups(context: &Context, broker: &mut Broker) -> Result<()> {
    until_done(context, broker, "coordinates no groups", try_groups)
}

/// Gets a producer id for a transactional id. Apache Kafka first has to create its topic for transactions.
pub fn init_producer(context: &Context, broker: &mut Broker, name: &str) -> Result<Identity> {
    let mut last = None;
    until_done(context, broker, "coordinates no transactions", |addr| {
        let mut client = Client::connect(addr, Duration::from_secs(30))?;
        client.call(&transactions::find_coordinator(name))?;
        let response = client.call(&transactions::init_producer_id(name))?;
        let (code, identity) = transactions::read_identity(&response).map_err(io::Error::other)?;
        last = Some(identity);
        Ok(groups::expect_none(name, code).err())
    })?;
    Ok(last.expect("the last attempt succeeded"))
}

/// Repeats an attempt until it is complete or the time is over. `Ok(Some(..))` says what is still missing.
fn until_done(
    context: &Context,
    broker: &mut Broker,
    complaint: &str,
    mut attempt: impl FnMut(SocketAddr) -> io::Result<Option<String>>,
) -> Result<()> {
    let deadline = Instant::now() + TOPIC_TIMEOUT;
    loop {
        let problem = match attempt(broker.addr()) {
            Ok(None) => return Ok(()),
            Ok(Some(problem)) => problem,
            Err(error) => error.to_string(),
        };
        context.check_interrupted()?;
        broker.check_alive()?;
        if Instant::now() >= deadline {
            let kind = broker.kind().name();
            let log = broker.log_end();
            return Err(format!("{kind} {complaint}: {problem}; its log ends:\n{log}").into());
        }
        thread::sleep(Duration::from_millis(20));
    }
}

/// The latest offset of each partition, by partition.
pub fn latest_offsets(addr: SocketAddr, topic: &Topic) -> Result<Vec<i64>> {
    offsets_at(addr, topic, LATEST)
}

/// The first offset of each partition at or after a time, by partition.
pub fn offsets_at(addr: SocketAddr, topic: &Topic, time_ms: i64) -> Result<Vec<i64>> {
    let mut client = Client::connect(addr, TOPIC_TIMEOUT).doing("connect")?;
    let answer =
        client.call(&frames::list_offsets(&topic.name, topic.partitions, time_ms)).doing("list offsets")?;
    let mut offsets = vec![-1; topic.partitions as usize];
    for (partition, error, offset) in frames::read_listed_offsets(&answer).doing("list offsets")? {
        if error != frames::NONE {
            let name = frames::error_name(error);
            return Err(format!("offset of {}-{partition}: {error} ({name})", topic.name).into());
        }
        if let Some(slot) = usize::try_from(partition).ok().and_then(|index| offsets.get_mut(index)) {
            *slot = offset;
        }
    }
    Ok(offsets)
}

/// Requests the offsets of groups that do not exist. `Some` says what is not ready yet.
fn try_groups(addr: SocketAddr) -> io::Result<Option<String>> {
    let mut client = Client::connect(addr, Duration::from_secs(30))?;
    for number in 0..GROUP_PROBES {
        // The partition is the hash of the name modulo 50, so these names cover all partitions.
        let group = format!("probe-{number:03}");
        let found = groups::read_error(&client.call(&groups::find_coordinator(&group))?);
        let fetched = groups::read_offsets(&client.call(&groups::offset_fetch(&group, "none", 1))?);
        for code in [found.map_err(io::Error::other)?, fetched.map_err(io::Error::other)?.error_code] {
            if code != frames::NONE {
                return Ok(Some(format!("error {code} ({})", frames::error_name(code))));
            }
        }
    }
    Ok(None)
}

/// One attempt to create a topic. `Some` says what is not ready yet.
fn try_create(addr: SocketAddr, topic: &Topic) -> io::Result<Option<String>> {
    let mut client = Client::connect(addr, Duration::from_secs(30))?;
    let (code, message) =
        frames::read_created(&client.call(&topic.create_frame())?).map_err(io::Error::other)?;
    if code != frames::NONE && code != TOPIC_ALREADY_EXISTS {
        return Ok(Some(format!("error {code} ({}) {message}", frames::error_name(code))));
    }
    let led =
        frames::read_leaders(&client.call(&frames::metadata(&topic.name))?).map_err(io::Error::other)?;
    if led < topic.partitions {
        return Ok(Some(format!("{led} of {} partitions have a leader", topic.partitions)));
    }
    let answer = client.call(&frames::list_offsets(&topic.name, topic.partitions, LATEST))?;
    let offsets = frames::read_listed_offsets(&answer).map_err(io::Error::other)?;
    let ready = offsets.iter().filter(|(_, error, _)| *error == frames::NONE).count();
    if ready < topic.partitions as usize {
        return Ok(Some(format!("{ready} of {} partitions answer", topic.partitions)));
    }
    Ok(None)
}
