//! Java's producer and consumer with their default settings. `kafka/JavaLoad.java` is the program.

use std::{
    fs::{self, File},
    io::{BufRead, BufReader},
    process::{Child, Stdio},
    sync::mpsc::{self, Receiver, RecvTimeoutError},
    thread,
    time::{Duration, Instant},
};

use ottla_bench_harness::{
    broker::{Broker, Kind},
    failure::{Doing, Result},
    launcher::die_with_parent,
    process,
};

use crate::{
    client::{Topic, await_groups, create_topic},
    rows::{Context, Figures, Reading, fetch},
};

/// The start of the program's reports. Its other lines are the client's log.
const REPORT: &str = "progress ";
/// How late a report may be.
const PATIENCE: Duration = Duration::from_secs(120);

/// The row `java-producer`.
pub fn producer(context: &Context, kind: Kind) -> Result<Figures> {
    super::measure(context.start(kind)?, |broker, figures| {
        let topic = Topic::on(broker, "java", 16);
        create_topic(context, broker, &topic)?;
        measure(context, broker, &["produce", &topic.name], figures)
    })
}

/// The row `java-consumer`.
pub fn consumer(context: &Context, kind: Kind) -> Result<Figures> {
    super::measure(context.start(kind)?, |broker, figures| {
        // The client reads this much during its warm-up, so the measured round finds it in the page cache.
        let filled = fetch::fill(context, broker, "java", context.options.hot_bytes / 4)?;
        await_groups(context, broker)?;
        let args = ["consume", &filled.topic.name, &filled.end_offset.to_string()];
        measure(context, broker, &args, figures)
    })
}

/// Runs the program, and measures between its two reports.
fn measure(context: &Context, broker: &Broker, args: &[&str], figures: &mut Figures) -> Result<()> {
    context.settle()?;
    // The client is a JVM too, so its warm-up is the same for every broker.
    let warm_up = context.round() * 2 * (context.options.rounds - 1);
    let mut client = JavaClient::start(context, broker, warm_up, args)?;
    let first = client.progress(context, warm_up)?;
    let before = Reading::take(context, broker)?;
    let last = client.progress(context, context.round())?;
    let used = Reading::take(context, broker)?.since(before);
    client.finish(context)?;

    let seconds = (last.at - first.at).as_secs_f64();
    let bytes = last.bytes - first.bytes;
    if bytes == 0.0 {
        return Err("Java's client transferred no record in the measured round".into());
    }
    figures.set("records_per_s", (last.records - first.records) / seconds);
    figures.set("mb_per_s", bytes / 1e6 / seconds);
    figures.set("broker_cpu_ms_per_gb", used.broker_cpu.as_secs_f64() * 1e12 / bytes);
    figures.set("client_cores", (last.cpu - first.cpu).as_secs_f64() / seconds);
    figures.set_threads("", &used, seconds, 0.0, bytes);
    Ok(())
}

/// The client's totals at one time.
struct Progress {
    at: Instant,
    records: f64,
    /// The bytes of the records' values.
    bytes: f64,
    cpu: Duration,
}

/// The running program. Dropping it kills the process.
struct JavaClient {
    child: Child,
    lines: Receiver<String>,
    /// Its output, without the reports.
    log: String,
}

impl JavaClient {
    fn start(context: &Context, broker: &Broker, warm_up: Duration, args: &[&str]) -> Result<JavaClient> {
        let kafka = context.installed.kafka.as_ref().expect("installed");
        let mut command = kafka.client(&context.options.home.join("kafka/JavaLoad.java"));
        command.arg(broker.addr().to_string());
        command.args([warm_up, context.round()].map(|time| time.as_millis().to_string())).args(args);
        let errors = File::create(context.options.dir.join("java.log")).doing("create the client's log")?;
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(errors);
        let mut child = die_with_parent(&mut command).spawn().doing("run java")?;
        let output = BufReader::new(child.stdout.take().expect("piped"));
        let (sender, lines) = mpsc::channel();
        thread::spawn(move || {
            output.lines().map_while(|line| line.ok()).try_for_each(|line| sender.send(line))
        });
        Ok(JavaClient { child, lines, log: String::new() })
    }

    /// Waits for the next report, which is due after `time`.
    fn progress(&mut self, context: &Context, time: Duration) -> Result<Progress> {
        let deadline = Instant::now() + time + PATIENCE;
        while let Some(line) = self.line(context, deadline)? {
            let Some((records, bytes)) = line.strip_prefix(REPORT).and_then(|rest| rest.split_once(' '))
            else {
                self.log += &(line + "\n");
                continue;
            };
            return Ok(Progress {
                at: Instant::now(),
                records: records.parse().doing("read the client's report")?,
                bytes: bytes.parse().doing("read the client's report")?,
                cpu: process::cpu(self.child.id()).doing("read the client's CPU time")?,
            });
        }
        Err(self.complaint(context, "ended early").into())
    }

    /// Lets the client close its connections. Otherwise, it could create its topic again after the row.
    fn finish(&mut self, context: &Context) -> Result<()> {
        drop(self.child.stdin.take());
        let deadline = Instant::now() + PATIENCE;
        while self.line(context, deadline)?.is_some() {}
        let status = self.child.wait().doing("wait for Java's client")?;
        if status.success() { Ok(()) } else { Err(self.complaint(context, "failed").into()) }
    }

    /// The next line of the output. `None` at its end.
    fn line(&self, context: &Context, deadline: Instant) -> Result<Option<String>> {
        while Instant::now() < deadline {
            let received = self.lines.recv_timeout(Duration::from_millis(50));
            context.check_interrupted()?;
            match received {
                Ok(line) => return Ok(Some(line)),
                Err(RecvTimeoutError::Disconnected) => return Ok(None),
                Err(RecvTimeoutError::Timeout) => {}
            }
        }
        Err(self.complaint(context, "hangs").into())
    }

    fn complaint(&self, context: &Context, what: &str) -> String {
        let errors = fs::read_to_string(context.options.dir.join("java.log")).unwrap_or_default();
        let lines: Vec<&str> = errors.lines().take(10).chain(self.log.lines().take(5)).collect();
        format!("Java's client {what}:\n{}", lines.join("\n"))
    }
}

impl Drop for JavaClient {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
