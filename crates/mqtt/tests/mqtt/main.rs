//! The MQTT server in a broker of this process, with clients on loopback.

mod client;
mod device;
mod faults;
mod messages;
mod support;
