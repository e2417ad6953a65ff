//! The quotas of users, client ids and IP addresses (KIP-546).

use std::{collections::BTreeMap, fmt};

use ottla_protocol::{
    Str,
    messages::{
        alter_client_quotas::{
            AlterClientQuotasRequest, AlterClientQuotasResponse, EntityData, EntryData, OpData,
        },
        describe_client_quotas::{ComponentData, DescribeClientQuotasRequest, DescribeClientQuotasResponse},
    },
};

use super::{
    Admin, check,
    split_request::{Answers, SplitRequest, ask_all},
};
use crate::{error::Error, kafka::Whom};

/// The protocol's number for a filter that matches a name.
const MATCH_NAME: i8 = 0;
/// The protocol's number for a filter that matches the default.
const MATCH_DEFAULT: i8 = 1;

/// The name of a user, client or address in a quota. Strings convert to it.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum QuotaName {
    /// Each one that has no quota of its own.
    Default,
    /// The one with this name.
    Named(String),
}

impl<N: Into<String>> From<N> for QuotaName {
    fn from(name: N) -> Self {
        Self::Named(name.into())
    }
}

/// The clients that a quota applies to: a user, a client id, both, or an IP address.
#[derive(Clone, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
#[non_exhaustive]
#[must_use]
pub struct QuotaEntity {
    /// The names by their type: `user`, `client-id` or `ip`.
    pub names: BTreeMap<String, QuotaName>,
}

impl QuotaEntity {
    /// An entity without names. As a filter, it selects all quotas.
    pub fn new() -> Self {
        Self::default()
    }

    /// Names the user, without `User:`.
    pub fn user(self, name: impl Into<QuotaName>) -> Self {
        self.with("user", name.into())
    }

    /// Names the client id.
    pub fn client_id(self, name: impl Into<QuotaName>) -> Self {
        self.with("client-id", name.into())
    }

    /// Names the IP address.
    pub fn ip(self, name: impl Into<QuotaName>) -> Self {
        self.with("ip", name.into())
    }

    fn with(mut self, kind: &str, name: QuotaName) -> Self {
        self.names.insert(kind.into(), name);
        self
    }

    fn wire(&self) -> impl Iterator<Item = (Str, Option<Str>)> {
        self.names.iter().map(|(kind, name)| match name {
            QuotaName::Default => (kind.as_str().into(), None),
            QuotaName::Named(name) => (kind.as_str().into(), Some(name.as_str().into())),
        })
    }

    fn from_wire(names: impl Iterator<Item = (Str, Option<Str>)>) -> Self {
        names.fold(Self::new(), |entity, (kind, name)| {
            entity.with(&kind, name.map_or(QuotaName::Default, Into::into))
        })
    }
}

impl fmt::Display for QuotaEntity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names =
            self.wire().map(|(kind, name)| format!("{kind}={}", name.as_deref().unwrap_or("<default>")));
        f.write_str(&names.collect::<Vec<_>>().join(", "))
    }
}

/// The quotas of an entity.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct QuotaDescription {
    /// The entity.
    pub entity: QuotaEntity,
    /// The limits by name, such as `producer_byte_rate`.
    pub values: BTreeMap<String, f64>,
}

/// Changes to the quotas of an entity. Its other quotas stay as they are.
#[derive(Clone, Debug, PartialEq)]
#[must_use = "pass it to Admin::alter_quotas"]
pub struct QuotaChanges {
    entity: QuotaEntity,
    values: NewValues,
}

/// Limits by name. `None` removes one.
type NewValues = BTreeMap<String, Option<f64>>;

impl QuotaChanges {
    /// Starts without changes.
    pub fn of(entity: QuotaEntity) -> Self {
        Self { entity, values: NewValues::new() }
    }

    /// Sets a limit, such as `producer_byte_rate` or `consumer_byte_rate`.
    pub fn set(mut self, name: impl Into<String>, value: f64) -> Self {
        self.values.insert(name.into(), Some(value));
        self
    }

    /// Removes a limit.
    pub fn delete(mut self, name: impl Into<String>) -> Self {
        self.values.insert(name.into(), None);
        self
    }
}

impl Admin {
    /// Returns the quotas of the entities that have all names of `filter`, sorted. Requires Kafka 2.6.
    ///
    /// # Errors
    /// No broker responds in time, or the request is refused.
    pub async fn describe_quotas(&self, filter: QuotaEntity) -> Result<Vec<QuotaDescription>, Error> {
        let component = |(entity_type, name): (Str, Option<Str>)| ComponentData {
            entity_type,
            match_type: if name.is_some() { MATCH_NAME } else { MATCH_DEFAULT },
            match_: name,
            ..Default::default()
        };
        let request = DescribeClientQuotasRequest {
            components: filter.wire().map(component).collect(),
            ..Default::default()
        };
        let judge = |told: &DescribeClientQuotasResponse| {
            check(told.error_code, told.error_message.as_deref(), || "describing quotas".into())
        };
        let told = self.kafka.call(Whom::Any, 0, &request, self.kafka.deadline(), judge).await?;
        let quotas = told.entries.into_iter().flatten().map(|told| QuotaDescription {
            entity: QuotaEntity::from_wire(
                told.entity.into_iter().map(|it| (it.entity_type, it.entity_name)),
            ),
            values: told.values.into_iter().map(|it| (it.key.into(), it.value)).collect(),
        });
        let mut quotas: Vec<_> = quotas.collect();
        quotas.sort_by(|one, other| one.entity.cmp(&other.entity));
        Ok(quotas)
    }

    /// Changes quotas. Returns the results in the given order. If an entity is named more than once, its
    /// changes are made together. Requires Kafka 2.6.
    ///
    /// # Errors
    /// No broker responds in time. Each entity has its own result: `Broker` if a name or a value is invalid.
    pub async fn alter_quotas(
        &self,
        changes: impl IntoIterator<Item = QuotaChanges>,
    ) -> Result<Vec<(QuotaEntity, Result<(), Error>)>, Error> {
        let mut joined = BTreeMap::<_, NewValues>::new();
        let mut asked = Vec::new();
        for QuotaChanges { entity, values } in changes {
            let all = joined.entry(entity.clone()).or_default();
            all.extend(values);
            asked.push((entity, all.clone()));
        }
        ask_all::<AlterClientQuotas>(&self.kafka, &[], asked).await
    }

    /// Asks whether the cluster would change quotas. It is for the command line, and no part of the stable API.
    ///
    /// # Errors
    /// The cluster would refuse, or does not respond in time.
    #[doc(hidden)]
    pub async fn validate_quotas(&self, changes: QuotaChanges) -> Result<(), Error> {
        ask_all::<AlterClientQuotas<true>>(&self.kafka, &[], vec![(changes.entity, changes.values)])
            .await?
            .remove(0)
            .1
    }
}

struct AlterClientQuotas<const VALIDATE_ONLY: bool = false>;

impl<const VALIDATE_ONLY: bool> SplitRequest for AlterClientQuotas<VALIDATE_ONLY> {
    type Key = QuotaEntity;
    type Question = NewValues;
    type Request = AlterClientQuotasRequest;
    type Answer = ();

    const VERSION_MIN: i16 = 0;

    fn name(key: &QuotaEntity) -> String {
        key.to_string()
    }

    fn request(part: &[(&QuotaEntity, &NewValues)]) -> AlterClientQuotasRequest {
        let name = |(entity_type, entity_name)| EntityData { entity_type, entity_name, ..Default::default() };
        let change = |(key, value): (&String, &Option<f64>)| OpData {
            key: key.as_str().into(),
            value: value.unwrap_or(0.0),
            remove: value.is_none(),
            ..Default::default()
        };
        let entries = part.iter().map(|(entity, values)| EntryData {
            entity: entity.wire().map(name).collect(),
            ops: values.iter().map(change).collect(),
            ..Default::default()
        });
        AlterClientQuotasRequest {
            entries: entries.collect(),
            validate_only: VALIDATE_ONLY,
            ..Default::default()
        }
    }

    fn answers(
        response: AlterClientQuotasResponse,
        _: &[(&QuotaEntity, &NewValues)],
    ) -> Result<Answers<Self>, Error> {
        let answers = response.entries.into_iter().map(|told| {
            let entity =
                QuotaEntity::from_wire(told.entity.into_iter().map(|it| (it.entity_type, it.entity_name)));
            let doing = || format!("changing the quotas of {entity}");
            let result = check(told.error_code, told.error_message.as_deref(), doing);
            (entity, result)
        });
        Ok(answers.collect())
    }
}
