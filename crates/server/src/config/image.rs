//! The configuration of the container images. They set `OTTLA_IMAGE`; without it, nothing here has an effect.
//!
//! The defaults of an image are a layer below the file. As variables they would override the file, and replace a
//! protected listener with an open one. The crate `ottla-image` handles Kafka's other variables.

use std::{
    collections::HashSet,
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    path::{Path, PathBuf},
};

use ottla_engine::{metric_name, settings::generated_file};

use super::{ConfigError, DeclaredTopic, Host, Place, Placed, layer::Layer};

const IMAGE: &str = "OTTLA_IMAGE";
const CREATE_TOPICS: &str = "KAFKA_CREATE_TOPICS";
/// Connections from the host can have this source in Docker Desktop, instead of the gateway.
const DOCKER_DESKTOP: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 168, 65, 1));
/// The most bytes that are read of a routing table.
const ROUTES_BYTES_MAX: usize = 1 << 20;

/// The container image in which the broker runs.
#[derive(Debug)]
pub struct Image {
    /// Whether it is the image that replaces `apache/kafka`.
    pub replaces_kafka: bool,
    /// The cluster id for a new data directory.
    pub cluster_id: Option<String>,
    /// The source addresses of connections that the container's host makes to a published port.
    pub host_peers: Vec<IpAddr>,
}

impl Image {
    /// Finds the image. `None` outside the images.
    #[doc(hidden)]
    pub fn find(machine: &impl Host) -> Option<Self> {
        // Scripts on a host may keep the name of an image in this variable, so the values are not such names.
        let replaces_kafka = match variable(machine, IMAGE)?.as_str() {
            "inside-ottla" => false,
            "inside-ottla-kafka" => true,
            _ => return None,
        };
        let table = |path| {
            String::from_utf8_lossy(&machine.read(Path::new(path), ROUTES_BYTES_MAX).unwrap_or_default())
                .into_owned()
        };
        let mut host_peers = Vec::new();
        // In Kubernetes, connections from other pods can have the gateway as their source too.
        if variable(machine, "KUBERNETES_SERVICE_HOST").is_none() {
            host_peers.extend(table("/proc/net/route").lines().filter_map(ipv4_gateway));
            host_peers.extend(table("/proc/net/ipv6_route").lines().filter_map(ipv6_gateway));
            host_peers.push(DOCKER_DESKTOP);
        }
        let cluster_id = variable(machine, "CLUSTER_ID").filter(|_| replaces_kafka);
        Some(Self { replaces_kafka, cluster_id, host_peers })
    }

    /// The configuration file that applies without `--config`, if it exists.
    pub(super) fn file(&self, machine: &impl Host) -> Option<PathBuf> {
        let paths: &[&str] = match self.replaces_kafka {
            true => &[generated_file::FALLBACK_PATH, generated_file::USUAL_PATH],
            false => &["/etc/ottla/ottla.toml"],
        };
        let is_missing =
            |path: &Path| machine.read(path, 0).is_err_and(|it| it.kind() == io::ErrorKind::NotFound);
        paths.iter().map(PathBuf::from).find(|path| !is_missing(path))
    }

    /// Whether a value from this place is a default of the image.
    pub(super) fn is_default(place: &Place) -> bool {
        matches!(place, Place::Variable(name) if name == IMAGE)
    }

    /// The image's defaults, and the topics that its variables declare.
    pub(super) fn layer(&self, machine: &impl Host) -> Result<Layer, ConfigError> {
        let mut layer = Layer::default();
        let data = if self.replaces_kafka { "/var/lib/kafka/data" } else { "/var/lib/ottla" };
        for (name, value) in [("data", data), ("listen", "PLAINTEXT://:9092"), ("http.listen", ":9080")] {
            layer.give(name, value.into(), Place::Variable(IMAGE.into()))?;
        }
        if let Some(list) = variable(machine, CREATE_TOPICS).filter(|_| self.replaces_kafka) {
            let separators = variable(machine, "KAFKA_CREATE_TOPICS_SEPARATOR").unwrap_or_else(|| ",".into());
            let entries = list.split(|it| separators.contains(it)).map(str::trim).filter(|it| !it.is_empty());
            let mut names = HashSet::new();
            // A wrong entry does not stop the broker of wurstmeister's image, and other images ignore the variable.
            for entry in entries {
                match topic(entry) {
                    Ok(topic) if names.insert(metric_name(&topic.name)) => layer.topics.push(topic),
                    Ok(topic) => layer.notes.push(format!(
                        "{CREATE_TOPICS}: {} repeats an earlier name, so this entry is ignored",
                        topic.name
                    )),
                    Err(error) => layer.notes.push(format!("{error}. The topic {entry:?} is not created")),
                }
            }
        }
        Ok(layer)
    }
}

/// The value of a variable, unless it is empty.
fn variable(machine: &impl Host, name: &str) -> Option<String> {
    let (_, value) = machine.variables().into_iter().find(|(other, _)| other == name)?;
    (!value.is_empty()).then(|| value.to_string_lossy().into_owned())
}

/// Reads `NAME:PARTITIONS:REPLICAS:CLEANUP_POLICY`. Only the name is required, and the replicas have no effect.
fn topic(entry: &str) -> Result<DeclaredTopic, ConfigError> {
    let place = Place::Variable(CREATE_TOPICS.into());
    let mut fields = entry.splitn(4, ':');
    let name = fields.next().unwrap_or_default();
    let values = [("partitions", fields.next()), ("cleanup.policy", fields.nth(1))].into_iter().filter_map(
        |(key, value)| {
            Some((
                key.to_owned(),
                Placed { value: value.filter(|it| !it.is_empty())?.to_owned(), place: place.clone() },
            ))
        },
    );
    DeclaredTopic::check(name, place.clone(), values.collect())
}

/// The gateway in a line of `/proc/net/route`, which has the machine's byte order.
fn ipv4_gateway(line: &str) -> Option<IpAddr> {
    let bits = u32::from_str_radix(line.split_whitespace().nth(2)?, 16).ok()?;
    (bits != 0).then(|| bits.to_ne_bytes().into())
}

/// The next hop in a line of `/proc/net/ipv6_route`.
fn ipv6_gateway(line: &str) -> Option<IpAddr> {
    let bits = u128::from_str_radix(line.split_whitespace().nth(4)?, 16).ok()?;
    (bits != 0).then(|| Ipv6Addr::from(bits).into())
}
