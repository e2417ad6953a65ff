//! The API versions of brokers, and the feature levels of the cluster (KIP-584).

use std::{collections::BTreeMap, ops::RangeInclusive};

use ottla_protocol::messages::{
    api_versions::{ApiVersion, ApiVersionsRequest, ApiVersionsResponse, SupportedFeatureKey},
    update_features::{FeatureUpdateKey, UpdateFeaturesRequest, UpdateFeaturesResponse},
};

use super::{
    Admin, BROKER_TIMEOUT_MS, check,
    split_request::{Answers, SplitRequest, ask_all},
};
use crate::{error::Error, kafka::Whom, metadata::cluster::Cluster};

/// The protocol's number for an upgrade.
const UPGRADE: i8 = 1;
/// The protocol's number for a downgrade that loses no metadata.
const SAFE_DOWNGRADE: i8 = 2;
/// The protocol's number for a downgrade that may lose metadata.
const UNSAFE_DOWNGRADE: i8 = 3;

/// An API that a broker supports.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct ApiDescription {
    /// Its number in the protocol.
    pub key: i16,
    /// The supported versions.
    pub versions: RangeInclusive<i16>,
}

impl ApiDescription {
    /// Its name, such as `Produce`. `None` if the API is newer than this client.
    pub fn name(&self) -> Option<&'static str> {
        ottla_protocol::ApiKey(self.key).name()
    }
}

/// A feature of the cluster.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct FeatureDescription {
    /// The name, such as `metadata.version`.
    pub name: String,
    /// The levels that the responding broker supports.
    pub supported: RangeInclusive<i16>,
    /// The level that the cluster uses. With 0, the feature is off.
    pub level: i16,
}

/// A new level for a feature.
#[derive(Clone, Debug, Eq, PartialEq)]
#[must_use = "pass it to Admin::update_features"]
pub struct FeatureUpdate {
    name: String,
    level: i16,
    upgrade_type: i8,
}

impl FeatureUpdate {
    /// Raises the level.
    pub fn upgrade(name: impl Into<String>, level: i16) -> Self {
        Self { name: name.into(), level, upgrade_type: UPGRADE }
    }

    /// Lowers the level, unless that would lose metadata. Level 0 turns the feature off.
    pub fn downgrade(name: impl Into<String>, level: i16) -> Self {
        Self { name: name.into(), level, upgrade_type: SAFE_DOWNGRADE }
    }

    /// Lowers the level, even if that loses metadata.
    pub fn unsafe_downgrade(name: impl Into<String>, level: i16) -> Self {
        Self { name: name.into(), level, upgrade_type: UNSAFE_DOWNGRADE }
    }

    fn wire(&self, version: i16) -> FeatureUpdateKey {
        let key = FeatureUpdateKey {
            feature: self.name.as_str().into(),
            max_version_level: self.level,
            ..Default::default()
        };
        match version {
            0 => FeatureUpdateKey { allow_downgrade: self.upgrade_type != UPGRADE, ..key },
            _ => FeatureUpdateKey { upgrade_type: self.upgrade_type, ..key },
        }
    }
}

impl Admin {
    /// Returns the APIs of brokers, in the given order. APIs are sorted by key.
    ///
    /// # Errors
    /// No broker responds in time. Each broker has its own result: `Timeout` if it is down or unknown.
    pub async fn describe_api_versions(
        &self,
        brokers: impl IntoIterator<Item = i32>,
    ) -> Result<Vec<(i32, Result<Vec<ApiDescription>, Error>)>, Error> {
        let asked = brokers.into_iter().map(|id| (id, ())).collect();
        ask_all::<ApiVersions>(&self.kafka, &[], asked).await
    }

    /// Returns the APIs of all brokers. This call serves Ottla's command line, and may change in any version.
    #[doc(hidden)]
    pub async fn list_api_versions(&self) -> Result<Vec<(i32, Result<Vec<ApiDescription>, Error>)>, Error> {
        self.ask_all_brokers::<ApiVersions>(None).await
    }

    /// Describes the features, sorted by name. There are none before Kafka 2.7.
    ///
    /// # Errors
    /// No broker responds in time.
    pub async fn describe_features(&self) -> Result<Vec<FeatureDescription>, Error> {
        let judge =
            |told: &ApiVersionsResponse| check(told.error_code, None, || "describing features".into());
        let told =
            self.kafka.call(Whom::Any, 0, &ApiVersions::request(&[]), self.kafka.deadline(), judge).await?;
        let levels: BTreeMap<_, _> =
            told.finalized_features.iter().map(|it| (&it.name, it.max_version_level)).collect();
        let feature = |told: &SupportedFeatureKey| FeatureDescription {
            name: told.name.to_string(),
            supported: told.min_version..=told.max_version,
            level: levels.get(&told.name).copied().unwrap_or(0),
        };
        let mut features: Vec<_> = told.supported_features.iter().map(feature).collect();
        features.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(features)
    }

    /// Changes the levels of features. Returns the results in the given order. Requires Kafka 2.7.
    ///
    /// # Errors
    /// The controller does not respond in time. Each feature has its own result, but since Kafka 4.0 all
    /// updates fail if one does.
    pub async fn update_features(
        &self,
        updates: impl IntoIterator<Item = FeatureUpdate>,
    ) -> Result<Vec<(String, Result<(), Error>)>, Error> {
        let updates: Vec<_> = updates.into_iter().collect();
        let request = |version| UpdateFeaturesRequest {
            timeout_ms: BROKER_TIMEOUT_MS,
            feature_updates: updates.iter().map(|it| it.wire(version)).collect(),
            ..Default::default()
        };
        let whole = |told: &UpdateFeaturesResponse| {
            check(told.error_code, told.error_message.as_deref(), || "updating features".into())
        };
        let judge =
            |told: &UpdateFeaturesResponse| if told.error_code.is_retriable() { whole(told) } else { Ok(()) };
        let told = self.kafka.call_with(Whom::Controller, 0, request, self.kafka.deadline(), judge).await?;
        let results = updates.into_iter().map(|FeatureUpdate { name, .. }| {
            let own = told.results.iter().find(|it| *it.feature == *name).map_or(Ok(()), |it| {
                check(it.error_code, it.error_message.as_deref(), || format!("updating feature {name}"))
            });
            (name, own.and(whole(&told)))
        });
        Ok(results.collect())
    }
}

pub(super) struct ApiVersions;

impl SplitRequest for ApiVersions {
    type Key = i32;
    type Question = ();
    type Request = ApiVersionsRequest;
    type Answer = Vec<ApiDescription>;

    const VERSION_MIN: i16 = 0;

    fn name(key: &i32) -> String {
        format!("broker {key}")
    }

    fn broker(_: &Cluster, broker: &i32, _: u32) -> Result<i32, Error> {
        Ok(*broker)
    }

    fn request(_: &[(&i32, &())]) -> ApiVersionsRequest {
        ApiVersionsRequest {
            client_software_name: env!("CARGO_PKG_NAME").into(),
            client_software_version: env!("CARGO_PKG_VERSION").into(),
            ..Default::default()
        }
    }

    fn answers(response: ApiVersionsResponse, part: &[(&i32, &())]) -> Result<Answers<Self>, Error> {
        let broker = *part[0].0;
        check(response.error_code, None, || format!("listing the APIs of broker {broker}"))?;
        let api =
            |it: &ApiVersion| ApiDescription { key: it.api_key.0, versions: it.min_version..=it.max_version };
        let mut apis: Vec<_> = response.api_keys.iter().map(api).collect();
        apis.sort_by_key(|it| it.key);
        Ok([(broker, Ok(apis))].into())
    }
}
