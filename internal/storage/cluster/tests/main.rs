//! The tests of the cluster's storage: with Postgres and S3, and in a simulation.

mod clouds;
mod credentials;
mod servers;
mod simulation;
