//! The steps of a run: records are offered, brokers fail and come back, and the results are judged.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use ottla_client::{Kafka, admin::NewTopic};
use tokio::{
    runtime::{Builder, Runtime},
    time::{Instant, sleep},
};

use crate::{
    brokers::{Brokers, KILLED_NODE},
    client::{Client, OtherClient},
    error::{Doing, Result},
    judge::{Judgement, judge},
    load::{Load, PARTITIONS, Reports, TOPIC},
    log,
    meter::{COUNTS_CODE, Meter, Sample},
    options::{BrokerKind, Fault, OTTLA, Options},
    reader::{self, Leader},
    verdict::Verdict,
};

/// How much memory the process may use beyond the client's budget.
const RSS_BESIDE_MIB: u64 = if COUNTS_CODE { 32 } else { 12 };
/// The maximum number of log lines in a run.
const LOG_LINES_MAX: u64 = 60;
/// How soon records must be delivered after the leaders are known again.
const FLOWS_WITHIN: Duration = Duration::from_secs(2);
/// The share of their rate that the live brokers must keep.
const LIVING_KEEP: f64 = 0.9;
/// For how long responses may still arrive after the brokers have failed.
const LAST_WORDS: Duration = Duration::from_millis(500);

/// The measurements of a run.
struct Measurements {
    /// When the brokers were reachable again.
    back: Instant,
    before: Sample,
    /// During the outage: shortly after its start, and at its end.
    dead: [Sample; 2],
    /// The number of records delivered during the outage, by partition.
    meanwhile: Vec<u64>,
    meanwhile_took: Duration,
    after: Sample,
    most: Sample,
    end: Sample,
}

/// Performs a run.
///
/// # Errors
/// The run could not be completed: the system refused something, or one of its processes has ended.
pub fn run(options: &Options, others: &[OtherClient]) -> Result<Verdict> {
    options.check()?;
    log::start()?;
    let mut brokers = Brokers::start(options)?;
    // As by default, the client has its own thread. This way, its tasks can be counted.
    let own = runtime("client")?;
    let main = runtime("load")?;
    let client = connect(options, others, &brokers, &own)?;
    if let (BrokerKind::Ottla, Client::Ottla(kafka)) = (options.brokers, &client) {
        let topic = NewTopic::new(TOPIC).partitions(PARTITIONS);
        main.block_on(kafka.admin().create_topics([topic]))?.remove(0).1?;
    }
    let leaders = reader::leaders(&brokers.addresses()[0])?;
    let (measured, reports) = watch(options, client, &mut brokers, (&own, &main))?;
    let judgement = judge(&reports.ledger.entries().doing("the file of outcomes")?, &leaders)?;
    Ok(find(options, &measured, &reports, &judgement, &leaders))
}

fn runtime(name: &str) -> Result<Runtime> {
    Builder::new_multi_thread().worker_threads(1).thread_name(name).enable_all().build().doing(name)
}

fn connect(
    options: &Options,
    others: &[OtherClient],
    brokers: &Brokers,
    runtime: &Runtime,
) -> Result<Client> {
    if options.client != OTTLA {
        let Some(other) = others.iter().find(|other| other.name == options.client) else {
            let names = Vec::from_iter([OTTLA].into_iter().chain(others.iter().map(|other| other.name)));
            return Err(
                format!("--client {}: this build has only {}", options.client, names.join(", ")).into()
            );
        };
        let connecting = (other.connect)(brokers.addresses().join(","), options.delivery_timeout);
        return runtime.block_on(connecting).map(Client::Other);
    }
    let _on = runtime.enter();
    let kafka = Kafka::builder(brokers.addresses())
        .memory_budget((options.budget as usize) << 20)
        .request_timeout(options.request_timeout)
        .connect_timeout(options.request_timeout.min(Duration::from_secs(10)))
        .on_current_runtime();
    Ok(Client::Ottla(kafka.build()?))
}

/// Offers records before, during and after the outage.
fn watch(
    options: &Options,
    client: Client,
    brokers: &mut Brokers,
    (own, main): (&Runtime, &Runtime),
) -> Result<(Measurements, Arc<Reports>)> {
    let wait = |time| main.block_on(async move { sleep(time).await });
    let reports = Reports::new()?;
    let meter = Meter::new(client.clone(), reports.clone(), own.handle().clone());
    let watching = meter.watch(options.samples.as_deref(), main)?;
    let load = Load::start(options, &client, &reports, main)?;
    wait(options.warm_up());
    let before = meter.sample();
    brokers.die()?;
    wait(LAST_WORDS);
    let dead = (meter.sample(), delivered(&reports), Instant::now());
    wait(options.dead - LAST_WORDS);
    let still_dead = meter.sample();
    let meanwhile_took = dead.2.elapsed();
    let meanwhile = delivered(&reports).iter().zip(dead.1).map(|(now, then)| now - then).collect();
    let back = brokers.come_back()?;
    reports.are_back(back);
    wait(options.after());
    let after = meter.sample();
    main.block_on(load.stop(options))?;
    let end = meter.sample();
    let most = watching.stop(end)?;
    let dead = [dead.0, still_dead];
    Ok((Measurements { back, before, dead, meanwhile, meanwhile_took, after, most, end }, reports))
}

fn delivered(reports: &Reports) -> Vec<u64> {
    reports.delivered.iter().map(|delivered| delivered.load(Relaxed)).collect()
}

/// Compares the measurements and reports with the limits.
fn find(
    options: &Options,
    measured: &Measurements,
    reports: &Reports,
    judgement: &Judgement,
    leaders: &[Leader],
) -> Verdict {
    let mut verdict = Verdict::default();
    note_records(&mut verdict, measured, reports, judgement);
    limit_process(&mut verdict, options, measured);
    limit_outcomes(&mut verdict, measured, reports, judgement);
    let dies =
        |partition: &i32| options.how != Fault::KillOne || leaders[*partition as usize].0 == KILLED_NODE;
    let (dying, living): (Vec<i32>, Vec<i32>) = (0..PARTITIONS).partition(dies);
    limit_return(&mut verdict, measured, reports, &dying);
    if options.how == Fault::KillOne {
        limit_living(&mut verdict, options, measured, &living);
    } else {
        let [then, still] = measured.dead.map(|sample| sample.delivered);
        let what = "records delivered during the outage: 0";
        verdict.limit(what, still == then, (still - then).to_string());
    }
    let offered = options.offered() as f64;
    let took = measured.before.delivered as f64 / measured.before.at.as_secs_f64();
    match options.how {
        Fault::KillOne => verdict.note(format!("offered {offered} records/s")),
        _ => verdict.limit(
            "offered at least 1.9 times as much as healthy brokers accepted",
            took > 0.0 && offered >= 1.9 * took,
            format!("{offered} records/s, {took:.0} accepted"),
        ),
    }
    verdict
}

fn note_records(verdict: &mut Verdict, measured: &Measurements, reports: &Reports, judgement: &Judgement) {
    let Judgement { delivered, no, maybe, maybe_there, rejected, there, .. } = judgement;
    let offered = reports.offered.load(Relaxed);
    verdict.note(format!(
        "{offered} records offered, {rejected} not accepted; of the others, {delivered} delivered, {no} not \
         written, {maybe} maybe written ({maybe_there} of them are); {there} in the logs"
    ));
    verdict.note(format!(
        "the run took {:.0} s, and {:.0} s including the close",
        measured.after.at.as_secs_f64(),
        measured.end.at.as_secs_f64()
    ));
}

fn limit_process(verdict: &mut Verdict, options: &Options, measured: &Measurements) {
    let most_kib = (u64::from(options.budget) + RSS_BESIDE_MIB) * 1024;
    let what = if COUNTS_CODE { "RSS" } else { "anonymous RSS" };
    let mib = |kib: u64| format!("{:.1} MiB", kib as f64 / 1024.0);
    let reached = format!(
        "maximum {}; {} before the outage, {} at the end",
        mib(measured.most.rss_kib),
        mib(measured.before.rss_kib),
        mib(measured.after.rss_kib)
    );
    verdict.limit(
        format!("{what} is at most memory_budget + {RSS_BESIDE_MIB} MiB = {} MiB", most_kib / 1024),
        measured.most.rss_kib <= most_kib,
        reached,
    );
    type Figure = fn(&Sample) -> u64;
    let figures: [(&str, Figure); 3] = [
        ("threads", |sample| sample.threads),
        ("descriptors", |sample| sample.fds),
        ("tasks of the client", |sample| sample.tasks),
    ];
    // If a broker is unreachable at its advertised address, the client also tries the bootstrap addresses.
    let spare = u64::from(options.brokers.count());
    for (what, of) in figures {
        let before = of(&measured.before);
        let after = of(&measured.after);
        let most = of(&measured.most);
        verdict.limit(
            format!("no more {what} at the end than before, and at most {spare} more in between"),
            after <= before && most <= before + spare,
            format!("{before} before, {after} at the end, maximum {most}"),
        );
    }
    let lines = measured.end.log_lines;
    verdict.limit(format!("at most {LOG_LINES_MAX} log lines"), lines <= LOG_LINES_MAX, lines.to_string());
}

fn limit_outcomes(verdict: &mut Verdict, measured: &Measurements, reports: &Reports, judgement: &Judgement) {
    verdict.limit("wrong outcomes: 0", judgement.wrong == 0, judgement.wrong.to_string());
    judgement.described.iter().for_each(|wrong| verdict.note(format!("WRONG: {wrong}")));
    verdict.limit(
        "delivered records out of order: 0",
        judgement.out_of_order == 0,
        judgement.out_of_order.to_string(),
    );
    let accepted = reports.accepted.load(Relaxed);
    verdict.limit(
        "the outcomes add up to the accepted records",
        accepted == judgement.accepted(),
        format!("{} of {accepted}", judgement.accepted()),
    );
    let Sample { accepted: counted, delivered, failed, .. } = measured.end;
    verdict.limit(
        "the client's metrics agree",
        (counted, delivered, failed) == (accepted, judgement.delivered, judgement.no + judgement.maybe),
        format!("{counted} accepted, {delivered} delivered, {failed} failed"),
    );
}

/// How soon records are delivered again. The time starts with the client's first metadata after the outage,
/// which it reports in the log. If it never lost its metadata, the time starts when the brokers come back.
fn limit_return(verdict: &mut Verdict, measured: &Measurements, reports: &Reports, dying: &[i32]) {
    let known = log::answered_again().filter(|known| *known > measured.back).unwrap_or(measured.back);
    let since = |moment: Option<Instant>, from: Instant| match moment {
        Some(moment) => format!("{:.2} s", moment.saturating_duration_since(from).as_secs_f64()),
        None => "never".to_owned(),
    };
    let first = reports.first(dying);
    let reached = format!(
        "{}; {} after the brokers came back, and {} until each partition had a delivery",
        since(first, known),
        since(first, measured.back),
        since(reports.first_of_all(dying), measured.back),
    );
    let is_kept = first.is_some_and(|first| first.saturating_duration_since(known) <= FLOWS_WITHIN);
    let add = if first.is_some() { Verdict::speed_limit } else { Verdict::limit };
    add(
        verdict,
        format!(
            "the first delivery is within {} s of the first metadata with a leader",
            FLOWS_WITHIN.as_secs()
        ),
        is_kept,
        reached,
    );
}

/// Checks the delivery rate of the live brokers while one was killed.
fn limit_living(verdict: &mut Verdict, options: &Options, measured: &Measurements, living: &[i32]) {
    let offered =
        f64::from(options.offered()) / f64::from(PARTITIONS) * measured.meanwhile_took.as_secs_f64();
    let kept = living.iter().map(|partition| measured.meanwhile[*partition as usize] as f64 / offered);
    let least = kept.fold(f64::INFINITY, f64::min);
    let add = if !living.is_empty() && least > 0.0 { Verdict::speed_limit } else { Verdict::limit };
    add(
        verdict,
        format!("each partition of a live broker keeps {:.0} % of its rate", LIVING_KEEP * 100.0),
        !living.is_empty() && least >= LIVING_KEEP,
        format!("at least {:.1} %, for {} partitions", least * 100.0, living.len()),
    );
}
