//! The MQTT server in a broker of this process, with clients on loopback.

mod client;
mod conformance;
mod device;
mod faults;
mod from_kafka;
mod journal;
mod limits;
mod messages;
mod retained;
mod security;
mod sessions;
mod shared;
mod support;
mod v5;
mod wills;
