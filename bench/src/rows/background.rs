//! The latency of a fixed load while the broker does other work, compared with the quiet time before it.
//!
//! Invariant: a row fails unless it has seen that the work was done during the measured time.

use std::{
    fs,
    mem::{self, MaybeUninit},
    os::fd::OwnedFd,
    time::{Duration, Instant},
};

use ottla_bench_harness::{
    broker::{Broker, Kind},
    disk,
    failure::{Doing, Result},
    process,
};
use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};

use crate::{
    client::{Topic, alter_topic, create_topic, delete_topic},
    frames::{self, Batch},
    rows::{
        Context, Figures, compaction,
        fetch::{self, Filled},
        paced::{self, Phase, WIDE},
        produce, sorting,
    },
};

/// How long the broker may take to begin its work, and to delete.
const PATIENCE: Duration = Duration::from_secs(120);
/// The time between two looks at the progress of the work.
const POLL: Duration = Duration::from_millis(5);

/// The row `during-compaction`.
pub fn compaction(context: &Context, kind: Kind) -> Result<Figures> {
    compaction::with_cleaner(context, kind, |broker, figures| {
        let mut topics = Vec::new();
        for (_, value_len) in compaction::CASES {
            topics.push(compaction::prepare(context, broker, 0, value_len)?);
        }
        let clean = |broker: &Broker, ()| {
            topics
                .iter()
                .map(|topic| Ok(compaction::clean_all(context, broker, topic)?.bytes_before as u64))
                .sum()
        };
        compare(context, broker, figures, |_| Ok(()), clean)
    })
}

/// The row `during-scrubbing`. The scrubber reads the records of the load itself.
pub fn scrubbing(context: &Context, kind: Kind) -> Result<Figures> {
    // The first round begins one interval after the start, which must be after the quiet time.
    let interval = Duration::from_millis(1500) + context.fixed_warm_up(kind) + context.fixed_round();
    let setting = format!("scrub.interval.ms={}", interval.as_millis());
    let broker = context.prepare(kind)?.with_args(&["--set", &setting]).start()?;
    super::measure(broker, |broker, figures| {
        let begin = |broker: &Broker| {
            let thread = broker.threads()?.id_of("scrubber").ok_or("the broker has no thread `scrubber`")?;
            let task = format!("{}/task/{thread}", broker.pid());
            // A smaller amount can be pages of the program.
            let has_begun = || Ok(bytes_read(&task)? >= 1 << 20);
            if has_begun()? {
                return Err("the scrubber began during the quiet time".into());
            }
            await_that(context, "the scrubber reads from the disk", has_begun)?;
            Ok(task)
        };
        compare(context, broker, figures, begin, |_, task| {
            let before = bytes_read(&task)?;
            context.pause(context.fixed_round())?;
            Ok(bytes_read(&task)? - before)
        })
    })
}

/// The row `during-deletion`. Retention empties one topic, and a request deletes another.
pub fn deletion(context: &Context, kind: Kind) -> Result<Figures> {
    super::measure(context.start(kind)?, |broker, figures| {
        let [expired, deleted] =
            ["expired", "deleted"].map(|name| Topic { retention_bytes: None, ..Topic::new(name, 1) });
        let batch = Batch::filled(1_000_000, 1 << 10, context.now_ms());
        let requests = context.options.cold_bytes / 2 / batch.bytes.len() as u64;
        for topic in [&expired, &deleted] {
            produce::fill(context, broker, topic, frames::produce(&topic.name, &batch), requests)?;
        }
        let mut segments = Segments::watch(broker, expired.segment_bytes / 2)?;
        let begin = |broker: &Broker| {
            segments.update()?;
            alter_topic(broker.addr(), &expired.name, "retention.ms", "1")?;
            await_that(context, "retention removes a segment", || segments.update())?;
            Ok(segments)
        };
        compare(context, broker, figures, begin, |broker, mut segments| {
            delete_topic(broker.addr(), &deleted.name)?;
            await_that(context, "all segments are freed", || segments.update().map(|_| segments.left == 0))?;
            // The file system frees the last file after it has reported it.
            context.pause(Duration::from_millis(100))?;
            Ok(segments.bytes)
        })
    })
}

/// The row `during-sorting`. A burst to another topic leaves unsorted records.
pub fn sorting(context: &Context, kind: Kind) -> Result<Figures> {
    super::measure(context.start(kind)?, |broker, figures| {
        let burst = Filled::create(context, broker, "burst", WIDE.partitions, context.options.cold_bytes)?;
        let poll = |broker: &Broker| -> Result<u64> {
            context.pause(sorting::POLL)?;
            Ok(sorting::unsorted_bytes(broker)?.ok_or("the broker has no metric for unsorted records")?)
        };
        let begin = |broker: &Broker| {
            burst.write(context, broker)?;
            let mut left = 0;
            await_that(context, "the broker sorts", || Ok(mem::replace(&mut left, poll(broker)?) > left))?;
            Ok(left)
        };
        compare(context, broker, figures, begin, |broker, mut left| {
            let mut sorted = 0;
            let end = Instant::now() + context.fixed_round();
            while left > 0 && Instant::now() < end {
                // The load can add unsorted records, so only the drops count.
                sorted += mem::replace(&mut left, poll(broker)?).saturating_sub(left);
            }
            Ok(sorted)
        })
    })
}

/// The row `catch-up`. A consumer reads a whole topic from the disk, as fast as it can.
pub fn catch_up(context: &Context, kind: Kind) -> Result<Figures> {
    super::measure(context.start(kind)?, |broker, figures| {
        let filled = fetch::fill(context, broker, "cold", context.options.cold_bytes)?;
        fetch::evict(context, broker)?;
        let consume = |broker: &Broker, ()| {
            let task = broker.pid().to_string();
            let before = bytes_read(&task)?;
            let fetched = fetch::read_once(context, broker, &filled)?.0.bytes;
            match bytes_read(&task)? - before {
                read if read < fetched / 2 => {
                    Err(format!("only {read} of {fetched} bytes came from the disk").into())
                }
                _ => Ok(fetched),
            }
        };
        compare(context, broker, figures, |_| Ok(()), consume)
    })
}

/// Sends the load during a quiet time, `begin` and `work`. `begin` waits for the start of the work, and is not
/// measured. `work` returns the number of bytes that the broker has worked on.
fn compare<T>(
    context: &Context,
    broker: &mut Broker,
    figures: &mut Figures,
    begin: impl FnOnce(&Broker) -> Result<T>,
    work: impl FnOnce(&Broker, T) -> Result<u64>,
) -> Result<()> {
    let topic = Topic::on(broker, "paced", WIDE.partitions);
    create_topic(context, broker, &topic)?;
    context.settle()?;
    let ((quiet, (busy, bytes)), samples) = paced::during(context, broker, &topic, WIDE, || {
        let quiet = Phase::after_warm_up(context, broker)?;
        let begun = begin(broker)?;
        Ok((quiet, Phase::of(context, broker, || work(broker, begun))?))
    })?;
    if bytes == 0 {
        return Err("the broker did no background work during the measurement".into());
    }
    samples.report("quiet.", &quiet, figures)?;
    samples.report("busy.", &busy, figures)?;
    figures.set_ratio("p99_ratio", "busy.p99_ms", "quiet.p99_ms");
    figures.set("work_mb", bytes as f64 / 1e6);
    figures.set_ratio("work_mb_per_s", "work_mb", "busy.seconds");
    Ok(())
}

/// Polls until `is_so` returns true.
pub fn await_that(context: &Context, what: &str, mut is_so: impl FnMut() -> Result<bool>) -> Result<()> {
    let deadline = Instant::now() + PATIENCE;
    while !is_so()? {
        if Instant::now() > deadline {
            return Err(format!("waited {} s in vain until {what}", PATIENCE.as_secs()).into());
        }
        context.pause(POLL)?;
    }
    Ok(())
}

fn bytes_read(task: &str) -> Result<u64> {
    process::bytes_read(task).doing("read the broker's I/O counters")
}

/// Segment files that the broker is to delete. The kernel reports when a file has neither a name nor a descriptor.
struct Segments {
    events: OwnedFd,
    /// The number of files that still exist.
    left: usize,
    /// The length of all files.
    bytes: u64,
}

impl Segments {
    /// Watches all segments with at least `len_min` bytes.
    fn watch(broker: &Broker, len_min: u64) -> Result<Segments> {
        let events = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK).doing("watch files")?;
        let mut segments = Segments { events, left: 0, bytes: 0 };
        for path in disk::files(&broker.data()).doing("list the segments")? {
            let len = fs::metadata(&path).map_or(0, |metadata| metadata.len());
            if len >= len_min && path.extension().is_some_and(|extension| extension == "log") {
                let flags = WatchFlags::ATTRIB | WatchFlags::MOVE_SELF | WatchFlags::DELETE_SELF;
                inotify::add_watch(&segments.events, &path, flags).doing("watch a segment")?;
                segments.left += 1;
                segments.bytes += len;
            }
        }
        if segments.left == 0 {
            Err("there is no large segment (*.log) to delete".into())
        } else {
            Ok(segments)
        }
    }

    /// Returns whether a file was renamed, removed or freed since the last call.
    fn update(&mut self) -> Result<bool> {
        let mut buffer = [MaybeUninit::uninit(); 1024];
        let mut reader = inotify::Reader::new(&self.events, &mut buffer);
        let mut has_changed = false;
        loop {
            match reader.next() {
                Ok(event) => self.left -= usize::from(event.events().contains(ReadFlags::DELETE_SELF)),
                Err(rustix::io::Errno::AGAIN) => return Ok(has_changed),
                Err(error) => return Err(error).doing("watch the segments"),
            }
            has_changed = true;
        }
    }
}
