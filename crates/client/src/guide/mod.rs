//! How to use the client.
//!
//! | page | contents |
//! |---|---|
//! | [`producing`] | sending records, one at a time or many, and handling failures |
//! | [`consuming`] | reading partitions, positions, and memory |
//! | [`groups`] | sharing topics among members, acknowledgements, rebalances, concurrent handlers |
//! | [`queues`] | share groups: accepting, releasing and rejecting single records |
//! | [`transactions`] | atomic writes, and processing each record exactly once |
//! | [`security`] | TLS, passwords and tokens |
//! | [`admin`] | administering groups, permissions and the cluster |
//! | [`outages`] | what happens while brokers are unavailable, and what you can rely on |
//! | [`coming_over`] | equivalents for users of sarama, rdkafka and the Java client |
//!
//! [`config`](crate::config) lists every setting with its default, and the reason for that default.

#[doc = include_str!("producing.md")]
pub mod producing {}

#[doc = include_str!("consuming.md")]
pub mod consuming {}

#[doc = include_str!("groups.md")]
pub mod groups {}

#[doc = include_str!("queues.md")]
pub mod queues {}

#[doc = concat!(include_str!("transactions.md"), "\n```no_run\n", include_str!("../../examples/exactly_once.rs"), "```")]
pub mod transactions {}

#[doc = include_str!("security.md")]
pub mod security {}

#[doc = include_str!("admin.md")]
pub mod admin {}

#[doc = include_str!("outages.md")]
pub mod outages {}

#[doc = include_str!("coming_over.md")]
pub mod coming_over {}
