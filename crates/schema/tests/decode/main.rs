//! Decodes records through a mock registry on the loopback interface.

mod avro;
mod json;
mod mock;
mod mutation;
mod protobuf;
mod registry;
