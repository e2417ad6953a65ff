//! Decodes records through a mock registry on the loopback interface.

mod avro;
mod avro_changes;
mod avro_round_trip;
mod avro_schemas;
mod avro_values;
mod corpus;
mod json;
mod json_round_trip;
mod json_schemas;
mod mock;
mod mutation;
mod protobuf;
mod protobuf_editions;
mod protobuf_round_trip;
mod protobuf_schemas;
mod protobuf_values;
mod registry;
