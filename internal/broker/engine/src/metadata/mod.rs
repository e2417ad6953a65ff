//! The current topics, settings and leaders, as this broker knows them. The [controller](crate::Controller) changes topics and settings.
//!
//! | module | contents |
//! |---|---|
//! | `topics`, `internal_topics` | a topic, and the snapshot of all topics; the names and ids of the internal ones |
//! | `live_settings` | the settings of the broker and of groups |
//! | `route_sources` | the names of the routes of scheduled records and dead letters |
//! | `ownership` | which broker serves a log, a group or a transaction |
//! | `notes` | named texts that the broker stores with its settings |

pub(crate) mod internal_topics;
pub(crate) mod live_settings;
pub(crate) mod notes;
pub(crate) mod ownership;
pub(crate) mod route_sources;
pub(crate) mod topics;

pub use self::{
    internal_topics::{MQTT_REFUSED_TOPIC, MQTT_STATE_TOPIC, is_internal},
    live_settings::{LiveSettings, RouteOwner},
    ownership::{LogDir, Ownership},
    topics::{DeletionProtected, PARTITIONS_MAX, Topic, Topics, TrimError, topic_bytes},
};
