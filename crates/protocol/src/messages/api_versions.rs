//! ApiVersions (key 18), versions 0 to 5.
//!
//! The first request on a connection. It returns the APIs of the broker with their versions. If the broker
//! does not support the version of the request, it answers in version 0 with UNSUPPORTED_VERSION and its
//! versions of this API. The client then repeats the request in a supported version (KIP-511). The header of
//! the response always has version 0.
//!
//! * 1: throttle time.
//! * 3: flexible; name and version of the client's software (KIP-511); features (KIP-584).
//! * 4: the minimum level of a supported feature may be 0 (KIP-1022).
//! * 5: the client names the broker that it expects. Another one answers REBOOTSTRAP_REQUIRED (KIP-1242).

use ottla_protocol::{ApiKey, ErrorCode, Message, Str, TaggedFields};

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

/// An API and its versions.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct ApiVersion {
    /// Its key.
    pub api_key: ApiKey,
    /// The oldest supported version.
    pub min_version: i16,
    /// The newest supported version.
    pub max_version: i16,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// A feature that the broker supports.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct SupportedFeatureKey {
    /// Its name, such as `metadata.version`.
    pub name: Str,
    /// The minimum supported level.
    pub min_version: i16,
    /// The maximum supported level.
    pub max_version: i16,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// A feature that the cluster has agreed on.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct FinalizedFeatureKey {
    /// Its name.
    pub name: Str,
    /// The maximum level in use.
    pub max_version_level: i16,
    /// The minimum level in use.
    pub min_version_level: i16,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}
