//! The file into which the image `ottla-kafka` writes the broker's settings at each start. Commands in the container read it.

pub const USUAL_PATH: &str = "/opt/kafka/config/server.properties";
/// The start uses this path if it may not replace the usual file. Every user can write here, also with a read-only root.
pub const FALLBACK_PATH: &str = "/dev/shm/ottla/server.properties";
