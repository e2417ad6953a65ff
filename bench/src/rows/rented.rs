//! The rows for `--machine`: loads that can stall a broker with little memory and a limited disk.

use std::{
    fs::File,
    io::Write,
    time::{Duration, Instant},
};

use ottla_bench_harness::{
    broker::{Broker, Kind},
    disk::{self, Aligned},
    failure::{Doing, Result},
};

use crate::{
    client::{Client, Topic, alter_topic, await_groups, create_topic, offsets_at},
    frames::{
        self, Batch,
        groups::{self, Who},
    },
    generator::Until,
    rows::{
        Context, Figures,
        background::await_that,
        fetch::{self, Filled},
        mib,
        paced::{self, LIGHT, Load, Phase},
        produce, sorting, start, volume,
    },
};

/// How long sorting, or a response, may take.
const PATIENCE: Duration = Duration::from_secs(120);
/// The load of another topic beside bulk work.
const TRICKLE: Load = Load { rate: 10, partitions: 1, backlog_max: PATIENCE, ..LIGHT };
/// The size of a volume that is not short of space.
const VOLUME_BYTES: u64 = 2 << 30;

/// The row `light-sorting`.
pub fn light_sorting(context: &Context, kind: Kind) -> Result<Figures> {
    super::measure(context.start(kind)?, |broker, figures| {
        let topic = topic_for(context, broker, LIGHT)?;
        let burst = Filled::create(context, broker, "burst", LIGHT.partitions, context.options.cold_bytes)?;
        let unsorted_mb = || sorting::unsorted_bytes(broker).map(|bytes| bytes.unwrap_or(0) as f64 / 1e6);
        let ((phase, left_mb), samples) = paced::during(context, broker, &topic, LIGHT, || {
            context.pause(context.round())?;
            burst.write(context, broker)?;
            context.pause(sorting::CHECKPOINT)?;
            let mut left_mb = unsorted_mb()?;
            if left_mb == 0.0 {
                return Err("the burst left no unsorted records; raise --cold-gb".into());
            }
            figures.set("unsorted_mb", left_mb);
            let deadline = Instant::now() + PATIENCE;
            Phase::of(context, broker, || {
                while left_mb > 0.0 && Instant::now() < deadline {
                    context.pause(sorting::POLL)?;
                    left_mb = unsorted_mb()?;
                }
                Ok(left_mb)
            })
        })?;
        figures.set("left_mb", left_mb);
        samples.report("", &phase, figures)
    })
}

/// The row `light-neighbour`. The benchmark itself is the other program.
pub fn light_neighbour(context: &Context, kind: Kind) -> Result<Figures> {
    super::measure(context.start(kind)?, |broker, figures| {
        let topic = topic_for(context, broker, LIGHT)?;
        let mut file = File::create(broker.dir().join("neighbour")).doing("create a file")?;
        let mut megabyte = Aligned::noise(1_000_000);
        beside(context, broker, &topic, LIGHT, figures, || {
            (0..1000).try_for_each(|_| file.write_all(megabyte.bytes())).doing("write a gigabyte")?;
            // The broker's checkpoints must meet the dirty pages.
            context.pause(context.fixed_round())?;
            file.sync_all().doing("sync a gigabyte")
        })
    })
}

/// The row `after-burst`.
pub fn after_burst(context: &Context, kind: Kind) -> Result<Figures> {
    super::measure(context.start(kind)?, |broker, figures| {
        let topic = topic_for(context, broker, TRICKLE)?;
        let burst = Filled::of_small_batches(context, broker, context.options.cold_bytes)?;
        let consume = |prefix, figures: &mut Figures| -> Result<()> {
            let read = || fetch::read_in_turn(context, broker, &burst, Until::Elapsed(context.fixed_round()));
            let ((outcome, used), _) = paced::during(context, broker, &topic, TRICKLE, read)?;
            figures.set_round(prefix, &outcome, &used);
            Ok(())
        };
        let started = Instant::now();
        let written = burst.write(context, broker)?;
        figures.set("burst.mb_per_s", written as f64 / 1e6 / started.elapsed().as_secs_f64());
        figures.set("burst.unsorted_mb", sorting::unsorted_bytes(broker)?.unwrap_or(0) as f64 / 1e6);
        consume("after.", figures)?;
        figures.set("after.sorting_s", sorting::finish(context, broker)?.as_secs_f64());
        fetch::evict(context, broker)?;
        consume("segments.", figures)?;
        figures.set_ratio("share_of_segments", "after.mb_per_s", "segments.mb_per_s");
        Ok(())
    })
}

/// The row `import`. The free space falls below 1 GiB, where Ottla sorts urgently, after about the cold data's size.
pub fn import(context: &Context, kind: Kind) -> Result<Figures> {
    let bytes = context.options.cold_bytes;
    volume::measure(context, kind, (1224 << 20) + bytes, |broker, volume, figures| {
        let topic = topic_for(context, broker, TRICKLE)?;
        let import = Filled::of_small_batches(context, broker, bytes + 200_000_000)?;
        volume.set_limited(context, true)?;
        let written = beside(context, broker, &topic, TRICKLE, figures, || import.write(context, broker))?;
        figures.set("import.mb", written as f64 / 1e6);
        figures.set_ratio("import.mb_per_s", "import.mb", "seconds");
        let space = rustix::fs::statvfs(broker.data()).doing("read the free space")?;
        figures.set("import.free_mib", mib(space.f_bavail * space.f_frsize));
        sorting::report(context, broker, figures)
    })
}

/// The row `time-search`. Each partition has a segment for each day of a year.
pub fn time_search(context: &Context, kind: Kind) -> Result<Figures> {
    const DAYS: i64 = 365;
    const DAY_MS: i64 = 86_400_000;
    const RECORDS_PER_DAY: i64 = 4;
    const WANTED_DAY: i64 = DAYS - 2;
    volume::measure(context, kind, VOLUME_BYTES, |broker, volume, figures| {
        let topic = Topic { retention_bytes: None, ..Topic::new("year", 12) };
        create_topic(context, broker, &topic)?;
        alter_topic(broker.addr(), &topic.name, "retention.ms", "-1")?;
        alter_topic(broker.addr(), &topic.name, "segment.ms", &(DAY_MS - 1).to_string())?;
        let first_ms = context.now_ms() - DAYS * DAY_MS;
        for day in 0..DAYS {
            let template = frames::produce(&topic.name, &Batch::single(4096, first_ms + day * DAY_MS));
            produce::send_to_each(context, broker, &topic, template, 12, RECORDS_PER_DAY as u64)?;
        }
        // The records of a quiet log stay in the write-ahead log, so the last day gets more until they have left it.
        let filler = frames::produce(&topic.name, &Batch::single(300_000, first_ms + (DAYS - 1) * DAY_MS));
        await_that(context, "each day has a segment", || {
            produce::send_to_each(context, broker, &topic, filler.clone(), 12, 1)?;
            context.pause(sorting::POLL)?;
            let files = disk::files(&broker.data()).doing("list the segments")?;
            let segments = files.iter().filter(|path| path.extension().is_some_and(|it| it == "log"));
            Ok(segments.count() as i64 >= DAYS * i64::from(topic.partitions))
        })?;
        broker.terminate()?;
        volume.remount()?;
        volume.set_limited(context, true)?;
        broker.restart()?;
        figures.set("restart_s", start::first_answer(context, broker)?.as_secs_f64());
        for name in ["first_s", "second_s"] {
            let started = Instant::now();
            let offsets = offsets_at(broker.addr(), &topic, first_ms + WANTED_DAY * DAY_MS)?;
            figures.set(name, started.elapsed().as_secs_f64());
            if offsets.iter().any(|&offset| offset != WANTED_DAY * RECORDS_PER_DAY) {
                return Err(format!("the search found the wrong offsets: {offsets:?}").into());
            }
        }
        Ok(())
    })
}

/// The row `commit-bytes`.
pub fn commit_bytes(context: &Context, kind: Kind) -> Result<Figures> {
    const PAUSE: Duration = Duration::from_millis(50);
    volume::measure(context, kind, VOLUME_BYTES, |broker, volume, figures| {
        let topic = topic_for(context, broker, TRICKLE)?;
        await_groups(context, broker)?;
        let template =
            groups::offset_commit(&topic.name, Who { group: "billing", member: "", generation: -1 });
        let mut frame = template.frame();
        let mut client = Client::connect(broker.addr(), PATIENCE).doing("connect")?;
        let counters = || {
            disk::settle(&broker.data()).doing("sync the volume")?;
            volume.device()?.counters().doing("read the volume's counters")
        };
        // A new broker prepares its write-ahead log in the background.
        context.pause(context.round())?;
        let before = counters()?;
        let commits = context.fixed_round().div_duration_f64(PAUSE).round();
        for offset in 0..commits as i64 {
            template.patch_offset(&mut frame, offset);
            let response = client.call(&frame).doing("commit")?;
            groups::expect_none("commit", groups::read_committed(&response).doing("commit")?.1)?;
            context.pause(PAUSE)?;
        }
        let used = counters()?.since(before);
        figures.set("disk_kib_per_request", used.bytes_written as f64 / 1024.0 / commits);
        figures.set("disk_writes_per_request", used.writes as f64 / commits);
        Ok(())
    })
}

fn topic_for(context: &Context, broker: &mut Broker, load: Load) -> Result<Topic> {
    let topic = Topic::new("paced", load.partitions);
    create_topic(context, broker, &topic)?;
    Ok(topic)
}

/// Sends a load for a short warm-up, and measures it while `work` runs.
fn beside<T>(
    context: &Context,
    broker: &Broker,
    topic: &Topic,
    load: Load,
    figures: &mut Figures,
    work: impl FnOnce() -> Result<T>,
) -> Result<T> {
    let ((phase, result), samples) = paced::during(context, broker, topic, load, || {
        context.pause(context.round())?;
        Phase::of(context, broker, work)
    })?;
    samples.report("", &phase, figures)?;
    Ok(result)
}
