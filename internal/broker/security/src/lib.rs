//! Authentication and authorization: the rules of users, permissions, tokens, certificates and quotas.
//!
//! | module | contents |
//! |---|---|
//! | `acl` | permissions (ACLs) and the decisions that follow from them |
//! | `flaw`, `subject` | the mistakes that keep a permission from matching |
//! | `clear_text` | when a listener exposes passwords |
//! | `network` | ranges of IP addresses |
//! | `resource` | operations, resources and patterns of names |
//! | `scram` | SCRAM (RFC 5802): stored credentials, and the server's side of an exchange |
//! | `decoys` | credentials for unknown users that look like the stored ones |
//! | `plain` | the message of SASL PLAIN (RFC 4616) |
//! | `token` | the check of signed tokens (JWT), for OAUTHBEARER and HTTP |
//! | `certificate_name` | the names of users that follow from their certificates |
//! | `quota` | quotas, and which one counts for a client |
//! | `quota_usage` | how much of their quotas clients have used |
//!
//! Architecture invariants: this crate does no I/O and reads no clock. Random bytes are passed in. No `Debug` shows a
//! secret.

mod acl;
mod certificate_name;
mod clear_text;
mod decoys;
mod der;
mod flaw;
mod network;
mod password;
mod plain;
mod quota;
mod quota_usage;
mod resource;
mod scram;
mod subject;
pub mod token;

pub use acl::{Acl, AclFilter, Acls, Client, NameFilter, Permission, Policy, Reason};
pub use certificate_name::{InvalidRules, NameRules, distinguished_name};
pub use clear_text::exposes_passwords;
pub use decoys::Decoys;
pub use flaw::Flaw;
pub use network::Network;
pub use password::{PASSWORD_BYTES_MAX, check_password, check_user_name};
pub use plain::{InvalidPlain, PlainMessage};
pub use quota::{QuotaChange, QuotaEntity, QuotaKind, Quotas};
pub use quota_usage::{Bucket, QuotaUsage};
pub use resource::{
    CLUSTER, MQTT_FILTER_PREFIX, MQTT_PREFIX, MQTT_WILDCARDS, Operation, Pattern, ResourceKind, is_mqtt_name,
};
pub use scram::{
    ClientFirst, Credential, Exchange, ITERATIONS_DEFAULT, ITERATIONS_MAX, ITERATIONS_MIN, Mechanism,
    ScramError, text_salt,
};
pub use subject::is_certificate_subject;

/// The user of clients that do not authenticate.
pub const ANONYMOUS: &str = "ANONYMOUS";
/// The maximum length of each text of a permission, and of a user's name, in bytes.
pub const SECURITY_TEXT_MAX: usize = 1000;
