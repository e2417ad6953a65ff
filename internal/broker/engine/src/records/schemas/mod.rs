//! Connects the schema registry with the broker's users and topics.
//!
//! `validator` checks a record, with `reference` for its schema and `due_time` for its schedule. `user` has the registry's permissions.

mod due_time;
mod reference;
mod user;
mod validator;

pub(crate) use due_time::due_time;
pub use reference::RecordParts;
pub use user::RegistryUser;
pub use validator::{ValidationError, Validator};
