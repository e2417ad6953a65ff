//! ApiVersions (key 18), versions 0 to 5. [`api_versions`](super::api_versions) describes the earlier ones.
//!
//! * 5: the client names the broker that it expects. Another one answers REBOOTSTRAP_REQUIRED (KIP-1242).

use ottla_protocol::{ErrorCode, Message, Str, TaggedFields};

pub use super::api_versions::{ApiVersion, FinalizedFeatureKey, SupportedFeatureKey};

/// Requests the broker's APIs.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(request = API_VERSIONS, response = ApiVersionsResponse, versions = "0-5")]
pub struct ApiVersionsRequest {
    /// The name of the client's software. Kafka only accepts letters, digits, dots and hyphens. Ignorable.
    #[kafka(versions = "3+", ignorable)]
    pub client_software_name: Str,
    /// The version of the client's software, with the same characters. Ignorable.
    #[kafka(versions = "3+", ignorable)]
    pub client_software_version: Str,
    /// The expected cluster; null if unknown. Ignorable.
    #[kafka(versions = "5+", ignorable)]
    pub cluster_id: Option<Str>,
    /// The expected broker; -1 if unknown. Ignorable.
    #[kafka(versions = "5+", ignorable, default = -1)]
    pub node_id: i32,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// The APIs of the broker.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(response_to = ApiVersionsRequest)]
pub struct ApiVersionsResponse {
    /// The error, or `NONE`.
    pub error_code: ErrorCode,
    /// The APIs.
    pub api_keys: Vec<ApiVersion>,
    /// How long the request was throttled because of a quota, in milliseconds. Ignorable.
    #[kafka(versions = "1+", ignorable)]
    pub throttle_time_ms: i32,
    /// The features that the broker supports. Ignorable.
    #[kafka(versions = "3+", tagged = "3+", tag = 0, ignorable)]
    pub supported_features: Vec<SupportedFeatureKey>,
    /// The epoch of the finalized features; -1 if unknown. Ignorable.
    #[kafka(versions = "3+", tagged = "3+", tag = 1, ignorable, default = -1)]
    pub finalized_features_epoch: i64,
    /// The features that the cluster has agreed on. Ignorable.
    #[kafka(versions = "3+", tagged = "3+", tag = 2, ignorable)]
    pub finalized_features: Vec<FinalizedFeatureKey>,
    /// Whether the cluster is ready to migrate from ZooKeeper. Unused since Kafka 4.0. Ignorable.
    #[kafka(versions = "3+", tagged = "3+", tag = 3, ignorable)]
    pub zk_migration_ready: bool,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}
