//! Clients for tests of MQTT.

pub mod client;
pub mod device;
