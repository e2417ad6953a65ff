//! Tests the cluster and the proxy through sockets, like a client.

mod admin;
mod client;
mod configs;
mod faults;
mod groups;
mod proxy;
mod reading;
mod versions;
mod writing;
