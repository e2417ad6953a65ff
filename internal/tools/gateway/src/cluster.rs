//! Connects to the brokers, and keeps their ports in a file.

use std::{
    fs::{self, File},
    io::{self, Read, Write},
    mem,
    path::{Path, PathBuf},
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
};

use ottla_client::{ErrorKind, link::Links};
use ottla_lean::task::spawn_blocking;
use parking_lot::Mutex;

use crate::{
    error::{Error, Result},
    peer::{Peer, Socket},
    ports::Ports,
};

/// More than a file with the greatest number of ports needs.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The cluster behind the gateway.
pub(crate) struct Cluster {
    pub(crate) links: Links,
    pub(crate) seeds: Vec<String>,
    pub(crate) ports: Mutex<Ports>,
    port_count: usize,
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
        let (mut text, list) = (String::new(), seeds.join(","));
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
        let (first, mut last_error) = (self.preferred.load(Relaxed), Error::Ended);
        for index in (first..self.seeds.len() + self.port_count).chain(0..first) {
            let address =
                self.seeds.get(index).cloned().or_else(|| self.address(index - self.seeds.len() + 1));
            let Some(address) = address.filter(|it| Some(it.as_str()) != except) else { continue };
            match self.connect(&address).await {
                Ok(broker) => {
                    self.preferred.store(index, Relaxed);
                    return Ok((broker, address));
                }
                Err(Error::Connect(error)) if error.kind() == ErrorKind::Auth => return Err(error.into()),
                Err(error) => last_error = error,
            }
        }
        Err(last_error)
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
        let (path, text) = (file.clone(), self.ports.lock().text(&self.seeds.join(",")));
        spawn_blocking(move || replace(&path, &text)).await.map_err(|_| Error::Ended)?.map_err(|error| {
            self.ports.lock().has_changed = true;
            Error::State(file_error(&file, &error))
        })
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
