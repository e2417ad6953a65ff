//! Whole brokers in this process, over the simulated database and bucket of a cluster. A test runs in a simulation,
//! unless it starts the command line.

mod changes;
mod followers;
mod http;
mod http_admin;
mod http_view;
mod kafka;
mod registry;
mod site;
