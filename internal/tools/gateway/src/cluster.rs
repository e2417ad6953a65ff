//! Connects to the brokers, and keeps their ports in a file.

use std::{
    fs::{self, File},
    future::poll_fn,
    io::{self, Read, Write},
    mem,
    path::{Path, PathBuf},
    pin::Pin,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    task::Poll,
    time::Duration,
};

use ottla_client::{
    ErrorKind,
    link::{Links, ReachedBy},
};
use parking_lot::Mutex;
use tokio::{task::spawn_blocking, time::timeout};

use crate::{
    error::{Error, Result},
    peer::{Peer, Socket},
    ports::Ports,
};

/// More than a file with the greatest number of ports needs.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// After this time without an answer, the next broker is tried as well.
const SILENCE: Duration = Duration::from_millis(500);

/// The cluster behind the gateway.
pub(crate) struct Cluster {
    pub(crate) links: Links,
    pub(crate) seeds: Vec<String>,
    pub(crate) ports: Mutex<Ports>,
    port_count: usize,
    /// The cluster id that the latest lookup of a name has led to.
    id: Mutex<Option<String>>,
    /// The candidate of [`Cluster::connect_to_any`] that answered last.
    preferred: AtomicUsize,
    /// The lock keeps the writes in order.
    file: Option<tokio::sync::Mutex<PathBuf>>,
}

impl Cluster {
    /// Reads the file of ports, and checks that it can be written.
    pub(crate) fn new(
        links: Links,
        seeds: Vec<String>,
        port_count: usize,
        file: Option<PathBuf>,
    ) -> io::Result<Self> {
        let mut text = String::new();
        let list = seeds.join(",");
        let failed = |error| file_error(file.as_deref().unwrap_or(Path::new("")), &error);
        if let Some(path) = file.as_ref().filter(|path| path.exists()) {
            if !path.is_file() {
                return Err(failed(io::Error::other("it is no regular file")));
            }
            File::open(path)
                .and_then(|it| it.take(FILE_BYTES_MAX).read_to_string(&mut text))
                .map_err(failed)?;
        }
        let ports = Ports::parse(&text, &list, port_count);
        let ports = ports.ok_or_else(|| failed(io::Error::other("it has other contents")))?;
        if let Some(path) = &file {
            replace(path, &ports.text(&list)).map_err(failed)?;
        }
        Ok(Self {
            links,
            seeds,
            ports: ports.into(),
            port_count,
            id: Mutex::default(),
            preferred: 0.into(),
            file: file.map(Into::into),
        })
    }

    /// Connects to `host:port`.
    pub(crate) async fn connect(&self, address: &str) -> Result<Peer> {
        Ok(Peer::new(Socket::Broker(Box::new(self.links.open(address).await?))))
    }

    /// Tries the seeds and the known brokers, except one that has just failed. Returns the address too.
    pub(crate) async fn connect_to_any(&self, except: Option<&str>) -> Result<(Peer, String)> {
        let first = self.preferred.load(Relaxed);
        let mut attempts = Vec::new();
        for index in (first..self.seeds.len() + self.port_count).chain(0..first) {
            let address =
                self.seeds.get(index).cloned().or_else(|| self.address(index - self.seeds.len() + 1));
            let Some(address) = address.filter(|it| Some(it.as_str()) != except) else { continue };
            attempts.push(async move {
                let link = Box::new(self.links.open(&address).await?);
                Ok::<_, ottla_client::Error>((index, link, address))
            });
        }
        let mut last_error = Error::Ended;
        let found = first_answer(attempts, |error| last_error = error.into()).await?;
        let (index, link, address) = found.ok_or(last_error)?;
        self.preferred.store(index, Relaxed);
        Ok((Peer::new(Socket::Broker(link)), address))
    }

    /// Notes the cluster id of the broker at `address`. Refuses a remembered address unless it leads to the known cluster.
    pub(crate) fn identify(&self, address: &str, reached_by: ReachedBy, id: Option<&str>) -> Result {
        if reached_by != ReachedBy::RememberedAddress {
            *self.id.lock() = id.map(str::to_owned);
        } else if id.is_none() || self.id.lock().as_deref() != id {
            self.links.forget(address);
            return Err(Error::OtherCluster(address.to_owned()));
        }
        Ok(())
    }

    /// The address of the broker behind a port.
    pub(crate) fn address(&self, port: usize) -> Option<String> {
        self.ports.lock().address(port).map(str::to_owned)
    }

    /// Writes the file of ports if it is out of date.
    pub(crate) async fn save(&self) -> Result {
        let has_changed = mem::take(&mut self.ports.lock().has_changed);
        let Some(file) = self.file.as_ref().filter(|_| has_changed) else { return Ok(()) };
        let file = file.lock().await;
        let path = file.clone();
        let text = self.ports.lock().text(&self.seeds.join(","));
        spawn_blocking(move || replace(&path, &text)).await.map_err(|_| Error::Ended)?.map_err(|error| {
            self.ports.lock().has_changed = true;
            Error::State(file_error(&file, &error))
        })
    }
}

/// Starts the attempts in turn, without waiting long for a silent one. Returns the first success, or the first error that
/// needs the operator. `failed` gets the other errors.
pub(crate) async fn first_answer<T, F: Future<Output = Result<T, ottla_client::Error>>>(
    attempts: Vec<F>,
    mut failed: impl FnMut(ottla_client::Error),
) -> Result<Option<T>, ottla_client::Error> {
    let mut attempts = attempts.into_iter();
    let mut running = Vec::<Pin<Box<F>>>::new();
    loop {
        running.extend(attempts.next().map(Box::pin));
        if running.is_empty() {
            return Ok(None);
        }
        let first_to_end = poll_fn(|context| {
            for (at, attempt) in running.iter_mut().enumerate() {
                if let Poll::Ready(outcome) = attempt.as_mut().poll(context) {
                    return Poll::Ready((at, outcome));
                }
            }
            Poll::Pending
        });
        let Ok((at, outcome)) = timeout(SILENCE, first_to_end).await else { continue };
        drop(running.swap_remove(at));
        match outcome {
            Err(error) if !matches!(error.kind(), ErrorKind::Auth | ErrorKind::Config) => failed(error),
            outcome => return outcome.map(Some),
        }
    }
}

/// Joins the host and the port that a broker advertises.
pub(crate) fn address(host: &str, port: i32) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// After a crash, the file has either its old text or the new one.
fn replace(path: &Path, text: &str) -> io::Result<()> {
    let new = path.with_added_extension("new");
    let mut file = File::create(&new)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(new, path)
}

fn file_error(path: &Path, error: &io::Error) -> io::Error {
    io::Error::other(format!(
        "cannot keep the brokers' ports in {}: {error}; name another file with --state",
        path.display()
    ))
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_silent_broker_costs_half_a_second() {
        let attempt = |seconds: u64| async move {
            sleep(Duration::from_secs(seconds)).await;
            Ok::<_, ottla_client::Error>(seconds)
        };
        let start = Instant::now();
        assert_eq!(first_answer(Vec::from([10, 10, 0].map(attempt)), drop).await.unwrap(), Some(0));
        assert_eq!(start.elapsed(), 2 * SILENCE);
    }
}
