//! Starts a broker on loopback with fresh data, and reads its counters. Dropping it removes process and data.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use clap::ValueEnum;
use ottla_bench_harness::launcher::{free_port, ottla_command};
use ottla_bench_harness::process::memory;

use crate::clients::{self, Session};
use crate::generator::PAYLOAD_BYTES;
use crate::process::{Directory, Process, Stop};
use crate::{Options, Result, system};

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
pub enum Product {
    Mosquitto,
    Ottla,
}

/// Mosquitto's treatment of the messages of a load. Ottla always stores them.
#[derive(Clone, Copy, PartialEq)]
pub enum Storage {
    /// It passes them to subscribers, which check them.
    Forward,
    /// It discards them, so only its statistics can prove their arrival.
    Count,
    /// It saves its database after each change.
    Save,
}

pub struct Broker {
    process: Process,
    pub address: SocketAddr,
    /// Ottla's binary and its address for Kafka's clients.
    ottla: Option<(PathBuf, String)>,
    storage: Storage,
}

impl Broker {
    pub fn start(product: Product, storage: Storage, options: &Options) -> Result<Self> {
        let directory = Directory::create(&options.dir)?;
        match product {
            Product::Ottla => {
                let binary = options.ottla.clone().ok_or("give Ottla's binary with --ottla PATH")?;
                let mut command = ottla_command(&binary, &directory.0, "127.0.0.1:0");
                command.args(["--mqtt", "127.0.0.1:0", "--set", "http.listen=off"]);
                let mut process = Process::start(command, directory)?;
                let (kafka, address) = addresses(&mut process)?;
                Ok(Self { process, address, ottla: Some((binary, kafka.to_string())), storage })
            }
            Product::Mosquitto => {
                let address = free_port()?;
                let file = directory.0.join("mosquitto.conf");
                fs::write(&file, mosquitto_config(address.port(), storage, &directory.0))?;
                let mut command = Command::new(&options.mosquitto);
                command.arg("-c").arg(file);
                let mut process = Process::start(command, directory)?;
                process
                    .wait_for("the listener", |process| Ok(process.listens(address.port())?.then_some(())))?;
                Ok(Self { process, address, ottla: None, storage })
            }
        }
    }

    /// Stops Ottla and starts it with the same data, on new ports. Returns the time from the start until a CONNACK.
    pub fn restart(&mut self, stop: Stop) -> Result<Duration> {
        let (_, kafka) = self.ottla.as_mut().ok_or("only Ottla can restart")?;
        self.process.stop(stop)?;
        let start = Instant::now();
        self.process.start_again()?;
        let (new_kafka, address) = addresses(&mut self.process)?;
        *kafka = new_kafka.to_string();
        self.address = address;
        clients::wait_for_answer(address)?;
        Ok(start.elapsed())
    }

    /// Runs `work`, and samples the broker's resident anonymous memory meanwhile. Returns the peak in MiB.
    pub fn peak_memory_during(&self, work: impl FnOnce() -> Result<()>) -> Result<f64> {
        let pid = self.process.launched.pid();
        let (done, wait) = mpsc::channel::<()>();
        let sampler = std::thread::spawn(move || {
            let mut peak = memory(pid)?.anonymous;
            while wait.recv_timeout(Duration::from_millis(20)) == Err(RecvTimeoutError::Timeout) {
                peak = peak.max(memory(pid)?.anonymous);
            }
            Ok::<_, std::io::Error>(peak)
        });
        work()?;
        drop(done);
        Ok(sampler.join().map_err(|_| "the sampler of memory panicked")?? as f64 / (1024.0 * 1024.0))
    }

    pub fn cpu_time(&self) -> Result<Duration> {
        Ok(system::cpu_time(self.process.launched.pid())?)
    }

    pub fn resident_kib(&self) -> Result<f64> {
        let text = fs::read_to_string(format!("/proc/{}/smaps_rollup", self.process.launched.pid()))?;
        let value = text.lines().find_map(|line| line.strip_prefix("Rss:")?.split_whitespace().next());
        Ok(value.ok_or("smaps_rollup has no Rss")?.parse()?)
    }

    /// Checks that the broker has taken exactly this many messages since its start.
    pub fn check_taken(&mut self, acknowledged: u64) -> Result<()> {
        let taken = match (&self.ottla, self.storage) {
            (Some((binary, address)), _) => records(binary, address)?,
            (None, Storage::Forward) => return Ok(()),
            (None, Storage::Save) => {
                return self.process.wait_for("a database with all messages", |process| {
                    let bytes =
                        fs::metadata(process.directory.0.join("mosquitto.db")).map_or(0, |file| file.len());
                    Ok((bytes >= acknowledged * PAYLOAD_BYTES as u64).then_some(()))
                });
            }
            (None, Storage::Count) => {
                let sockets = clients::connect(self.address, "statistics", 1, Session::Clean)?;
                clients::subscribe(&sockets, 0, |_| "$SYS/broker/publish/messages/received".into())?;
                // The first values can be from before the end of the load.
                self.process.wait_for("Mosquitto's count of all messages", |_| {
                    let payload = clients::receive(&sockets[0]).map_err(|error| {
                        format!("Mosquitto has not counted {acknowledged} messages: {error}")
                    })?;
                    Ok(Some(str::from_utf8(&payload)?.parse::<u64>()?).filter(|count| *count >= acknowledged))
                })?
            }
        };
        if taken != acknowledged {
            return Err(format!("the broker acknowledged {acknowledged} messages, but has {taken}").into());
        }
        Ok(())
    }

    /// The text that the broker has printed.
    pub fn output(&self) -> String {
        self.process.output()
    }
}

/// Waits until Ottla has printed its addresses: for Kafka's clients, and for MQTT.
fn addresses(process: &mut Process) -> Result<(SocketAddr, SocketAddr)> {
    process.wait_for("the addresses", |process| {
        let output = process.output();
        let value = |label| {
            let mut lines = output.split_inclusive('\n').filter(|line| line.ends_with('\n'));
            lines.find_map(|line| line.trim().strip_prefix(label)?.trim().parse::<SocketAddr>().ok())
        };
        Ok(value("listening on ").zip(value("mqtt ")))
    })
}

fn mosquitto_config(port: u16, storage: Storage, directory: &Path) -> String {
    // `user root` only keeps a Mosquitto that root has started from losing access to the directory.
    let mut config = format!(
        "listener {port} 127.0.0.1\nallow_anonymous true\nuser root\nset_tcp_nodelay true\n\
         max_inflight_messages 128\nmax_queued_messages 0\nmax_queued_bytes 0\n\
         log_dest stderr\nlog_type error\nconnection_messages false\nsys_interval {}\n",
        u8::from(storage == Storage::Count)
    );
    if storage == Storage::Save {
        config += "persistence true\nautosave_on_changes true\nautosave_interval 1\n";
        config += &format!("persistence_location {}/\n", directory.display());
    }
    config
}

/// The number of records in Ottla's topic `mqtt`, read through Kafka's protocol.
fn records(binary: &Path, address: &str) -> Result<u64> {
    let output = Command::new(binary).args(["topic", "describe", "mqtt", "-b", address]).output()?;
    let text = String::from_utf8_lossy(&output.stdout);
    let mut lines = text.lines().skip_while(|line| !line.starts_with("PARTITION"));
    let column = lines.next().and_then(|heading| heading.split_whitespace().position(|name| name == "END"));
    let column =
        column.ok_or_else(|| format!("no offsets: {text}{}", String::from_utf8_lossy(&output.stderr)))?;
    let ends = lines.map_while(|line| line.split_whitespace().nth(column));
    ends.map(|end| Ok(end.replace(',', "").parse::<u64>()?)).sum()
}
