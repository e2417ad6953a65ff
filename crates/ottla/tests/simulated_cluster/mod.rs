//! Whole brokers in this process, over the simulated database and bucket of a cluster. A test runs in a simulation,
//! unless it starts the command line or needs real sockets.

mod alert_delivery;
mod alerts;
mod awaited_groups;
mod bucket_rounds;
mod built_in_retention;
mod changes;
mod configurations;
mod deletion_protection;
mod delivery;
mod disk_limit;
mod followers;
mod http;
mod http_admin;
mod http_view;
mod http_workers;
mod kafka;
mod kafkajs;
mod librdkafka;
mod measured;
mod moves;
mod out_of_touch;
mod queue_retention;
mod recreated_topics;
mod registry;
mod relays;
mod schedules;
mod security;
mod share_fetch;
pub(crate) mod site;
mod unread;
