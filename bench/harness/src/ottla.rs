//! Ottla: finding or building it, and its command line.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Command,
};

use crate::{
    broker::KEYSTORE,
    failure::{Doing, Result},
    launcher::ottla_command,
};

/// An Ottla binary, with its memory budget and additional settings.
pub struct Ottla {
    binary: PathBuf,
    /// `None` keeps the default.
    memory: Option<String>,
    settings: Vec<String>,
}

impl Ottla {
    /// Uses the binary that the user has named, or builds the checkout that contains `home`, the directory of
    /// the benchmark.
    pub fn install(
        binary: Option<&Path>,
        memory: Option<&str>,
        more_settings: &[String],
        home: &Path,
    ) -> Result<Ottla> {
        let binary = match binary {
            Some(path) => path.canonicalize().doing(format_args!("find {}", path.display()))?,
            None => build(home)?,
        };
        let mut settings = vec![
            "group.initial.rebalance.delay.ms=0".to_owned(),
            "log.retention.check.interval.ms=1000".to_owned(),
            "log.segment.delete.delay.ms=1000".to_owned(),
        ];
        settings.extend(more_settings.iter().cloned());
        Ok(Ottla { binary, memory: memory.map(str::to_owned), settings })
    }

    /// The path of the binary.
    pub fn binary(&self) -> &Path {
        &self.binary
    }

    /// The command that starts the broker at `addr`, and with TLS at `tls`. Its data is in `dir`/data.
    pub fn prepare(&self, dir: &Path, addr: SocketAddr, tls: Option<SocketAddr>) -> Command {
        let mut command = ottla_command(&self.binary, dir, &addr.to_string());
        command.args(self.memory.iter().flat_map(|size| ["--memory", size]));
        if let Some(tls) = tls {
            command.arg("--listen").arg(format!("SSL://{tls}"));
            command.arg("--set").arg(format!("ssl.keystore.location={}", dir.join(KEYSTORE).display()));
        }
        for setting in &self.settings {
            command.arg("--set").arg(setting);
        }
        command.current_dir(dir);
        command
    }
}

/// Builds Ottla with the release profile of the checkout. Cargo reports the path of the binary.
fn build(home: &Path) -> Result<PathBuf> {
    eprintln!("building ottla (release)");
    let checkout = home.parent().ok_or_else(|| format!("{} has no parent", home.display()))?;
    let output = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
        .args(["build", "--release", "-p", "ottla", "--bin", "ottla"])
        .args(["--message-format", "json-render-diagnostics"])
        .current_dir(checkout)
        .stderr(std::process::Stdio::inherit())
        .output()
        .doing("run cargo to build ottla")?;
    if !output.status.success() {
        return Err(
            "ottla does not build (see above); use --ottla PATH for an existing binary, or --only kafka"
                .to_owned()
                .into(),
        );
    }
    let messages = String::from_utf8_lossy(&output.stdout);
    messages
        .lines()
        .filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok())
        .filter(|message| message["target"]["name"] == "ottla")
        .find_map(|message| message["executable"].as_str().map(PathBuf::from))
        .ok_or_else(|| {
            "cargo built ottla but named no executable; pass it with --ottla PATH".to_owned().into()
        })
}
