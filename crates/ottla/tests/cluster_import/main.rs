//! Tests `ottla cluster import`, and HTTP in a cluster, with the binary, Postgres and MinIO.

mod http;
mod import;
#[allow(dead_code, reason = "the tests of `serve` use the rest")]
#[path = "../serve/process.rs"]
mod process;
mod site;
#[allow(dead_code, reason = "the tests of `http` use the rest")]
#[path = "../http/web.rs"]
mod web;
