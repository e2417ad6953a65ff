//! Connects the schema registry with the broker's users and topics.

mod reference;
mod user;
mod validator;

pub use reference::RecordParts;
pub use user::RegistryUser;
pub use validator::{ValidationError, Validator, without_record};
