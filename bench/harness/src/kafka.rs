//! Apache Kafka: downloading its jars with Maven, its settings, and its command line.
//!
//! There is one node that is both broker and controller. It has a heap of 1 GiB and the JVM options of
//! Kafka's own start script. All other settings have Kafka's defaults.

use std::{
    fmt::Write,
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use crate::{
    broker::KEYSTORE,
    failure::{Doing, Result},
};

/// The default version to measure.
pub const VERSION: &str = "4.4.0";
const CLUSTER_ID: &str = "b3R0bGEtYmVuY2gtcnVuMQ";
const JVM: [&str; 8] = [
    "-Xms1G",
    "-Xmx1G",
    "-server",
    "-XX:+UseG1GC",
    "-XX:MaxGCPauseMillis=20",
    "-XX:InitiatingHeapOccupancyPercent=35",
    "-XX:+ExplicitGCInvokesConcurrent",
    "-Djava.awt.headless=true",
];

/// An installed Apache Kafka, with additional settings.
pub struct Kafka {
    jars: PathBuf,
    log4j: PathBuf,
    settings: Vec<String>,
}

impl Kafka {
    /// Uses the jars in `home`/.cache/kafka. If they are missing, downloads them with Maven.
    pub fn install(settings: &[String], home: &Path) -> Result<Kafka> {
        Kafka::install_version(VERSION, settings, home)
    }

    /// The same for a given version. Each version has its own directory.
    pub fn install_version(version: &str, settings: &[String], home: &Path) -> Result<Kafka> {
        let jars = home.join(".cache/kafka").join(version);
        if !jars.is_dir() {
            fetch(version, home, &jars)?;
        }
        let log4j = home.join("kafka/log4j2.properties");
        Ok(Kafka { jars, log4j, settings: settings.to_vec() })
    }

    /// Writes the settings and formats the data directory. Returns the command that starts the broker at
    /// `addr`, and with TLS at `tls`.
    pub fn prepare(
        &self,
        dir: &Path,
        addr: SocketAddr,
        tls: Option<SocketAddr>,
        controller: SocketAddr,
    ) -> Result<Command> {
        let properties = dir.join("server.properties");
        fs::write(&properties, self.properties(dir, addr, tls, controller))
            .doing("write Kafka's settings")?;
        let output = self
            .java("kafka.tools.StorageTool")
            .args(["format", "--standalone", "-t", CLUSTER_ID, "-c"])
            .arg(&properties)
            .current_dir(dir)
            .stdin(Stdio::null())
            .output()
            .doing("run java, which must be version 17 or later")?;
        if !output.status.success() {
            let text = String::from_utf8_lossy(&output.stderr).into_owned()
                + &String::from_utf8_lossy(&output.stdout);
            return Err(format!("Kafka's StorageTool could not format {}: {text}", dir.display()).into());
        }
        let mut command = self.java("kafka.Kafka");
        command.arg(properties).current_dir(dir);
        Ok(command)
    }

    /// The command that compiles and runs a Java source file with Kafka's client, and the JVM's defaults.
    pub fn client(&self, source: &Path) -> Command {
        let mut command = self.with_jars(&[]);
        command.arg(source);
        command
    }

    fn java(&self, class: &str) -> Command {
        let mut command = self.with_jars(&JVM);
        command.arg(class);
        command
    }

    fn with_jars(&self, options: &[&str]) -> Command {
        let mut command = java();
        command.args(options);
        command.arg(format!("-Dlog4j2.configurationFile={}", self.log4j.display()));
        command.arg("-cp").arg(self.jars.join("*"));
        command
    }

    fn properties(
        &self,
        dir: &Path,
        addr: SocketAddr,
        tls: Option<SocketAddr>,
        controller: SocketAddr,
    ) -> String {
        let data = dir.join("data");
        let ssl = tls.map(|tls| format!(",SSL://{tls}")).unwrap_or_default();
        let mut text = format!(
            "process.roles=broker,controller\n\
             node.id=1\n\
             listeners=PLAINTEXT://{addr}{ssl},CONTROLLER://{controller}\n\
             advertised.listeners=PLAINTEXT://{addr}{ssl}\n\
             controller.quorum.bootstrap.servers={controller}\n\
             controller.listener.names=CONTROLLER\n\
             listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL\n\
             log.dirs={}\n\
             offsets.topic.replication.factor=1\n\
             transaction.state.log.replication.factor=1\n\
             transaction.state.log.min.isr=1\n\
             share.coordinator.state.topic.replication.factor=1\n\
             share.coordinator.state.topic.min.isr=1\n\
             add.partitions.to.txn.retry.backoff.ms=1\n\
             group.initial.rebalance.delay.ms=0\n\
             log.initial.task.delay.ms=1000\n\
             log.retention.check.interval.ms=1000\n\
             log.segment.delete.delay.ms=1000\n",
            data.display()
        );
        if tls.is_some() {
            let keystore = dir.join(KEYSTORE);
            let _ = writeln!(text, "ssl.keystore.type=PEM\nssl.keystore.location={}", keystore.display());
        }
        for setting in &self.settings {
            let _ = writeln!(text, "{setting}");
        }
        text
    }
}

/// The first line of `java --version`, if Java runs.
pub fn java_version() -> Option<String> {
    let output = java().arg("--version").stdin(Stdio::null()).output().ok()?;
    String::from_utf8_lossy(&output.stdout).lines().next().map(str::to_owned)
}

fn java() -> Command {
    match std::env::var_os("JAVA_HOME") {
        Some(home) => Command::new(Path::new(&home).join("bin/java")),
        None => Command::new("java"),
    }
}

/// Downloads the jars into a temporary directory first, so that an incomplete download is never used.
fn fetch(version: &str, home: &Path, jars: &Path) -> Result<()> {
    eprintln!("downloading the jars of Apache Kafka {version} with Maven");
    let partial = jars.with_file_name(format!("{version}.partial"));
    let _ = fs::remove_dir_all(&partial);
    let status = Command::new("mvn")
        .args(["-q", "-B", "-f"])
        .arg(home.join("kafka/pom.xml"))
        .args(["dependency:copy-dependencies", "-DincludeScope=runtime"])
        .arg(format!("-Dkafka.version={version}"))
        .arg(format!("-DoutputDirectory={}", partial.display()))
        .stdin(Stdio::null())
        .stdout(std::io::stderr())
        .status()
        .doing("run mvn, which downloads Apache Kafka (not needed with --only ottla)")?;
    if !status.success() {
        return Err("mvn could not download Apache Kafka's jars (see above)".to_owned().into());
    }
    fs::rename(&partial, jars).doing(format_args!("move the jars to {}", jars.display()))
}
