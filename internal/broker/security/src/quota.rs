//! Quotas: their names, valid values and entities, and which one applies to a client.

use std::{collections::BTreeMap, net::IpAddr};

use crate::flaw::looks_like_pattern;

/// The quantity that a quota limits.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum QuotaKind {
    /// Bytes per second in produce requests and published MQTT messages.
    ProducerByteRate,
    /// Bytes per second in fetch responses and delivered MQTT messages.
    ConsumerByteRate,
    /// The time in which the broker works for a client, as a percentage of one thread.
    RequestPercentage,
    /// Partitions that are created and deleted per second.
    ControllerMutationRate,
    /// New connections per second.
    ConnectionCreationRate,
    /// Published MQTT messages per second. Kafka does not have it.
    MqttMessageRate,
}

impl QuotaKind {
    pub const ALL: [Self; 6] = [
        Self::ProducerByteRate,
        Self::ConsumerByteRate,
        Self::RequestPercentage,
        Self::ControllerMutationRate,
        Self::ConnectionCreationRate,
        Self::MqttMessageRate,
    ];

    /// Its name in Kafka.
    pub fn name(self) -> &'static str {
        match self {
            Self::ProducerByteRate => "producer_byte_rate",
            Self::ConsumerByteRate => "consumer_byte_rate",
            Self::RequestPercentage => "request_percentage",
            Self::ControllerMutationRate => "controller_mutation_rate",
            Self::ConnectionCreationRate => "connection_creation_rate",
            Self::MqttMessageRate => "mqtt_message_rate",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }

    /// Checks a value.
    ///
    /// # Errors
    /// A message that explains the error.
    pub fn check(self, value: f64) -> Result<(), String> {
        let name = self.name();
        if !value.is_finite() || value <= 0.0 {
            return Err(format!("{name} must be greater than 0"));
        }
        let max = match self {
            Self::ProducerByteRate | Self::ConsumerByteRate => i64::MAX as f64,
            Self::ConnectionCreationRate => f64::from(i32::MAX),
            Self::RequestPercentage | Self::ControllerMutationRate | Self::MqttMessageRate => return Ok(()),
        };
        if value > max {
            Err(format!("{name} must be at most {max:.0}"))
        } else if value.fract() > 1e-6 {
            Err(format!("{name} must be a whole number"))
        } else {
            Ok(())
        }
    }
}

/// The clients that a quota applies to. The inner `None` stands for all clients without a quota of their own.
#[derive(Clone, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct QuotaEntity {
    pub user: Option<Option<String>>,
    pub client_id: Option<Option<String>>,
    /// The address of the client. It excludes the other parts.
    pub ip: Option<Option<String>>,
}

impl QuotaEntity {
    /// Its parts, by their types in Kafka.
    pub fn parts(&self) -> impl Iterator<Item = (&'static str, Option<&str>)> {
        let parts = [("user", &self.user), ("client-id", &self.client_id), ("ip", &self.ip)];
        parts.into_iter().filter_map(|(entity_type, name)| Some((entity_type, name.as_ref()?.as_deref())))
    }

    /// Checks that it can have quotas, and writes its address in the canonical form. Names of hosts are refused: the
    /// broker does not look them up.
    ///
    /// # Errors
    /// A message that explains the error.
    pub fn checked(mut self) -> Result<Self, String> {
        if let Some((entity_type, _)) = self.parts().find(|(_, name)| *name == Some("")) {
            return Err(format!("the {entity_type} is empty"));
        }
        if let Some(Some(text)) = &mut self.ip {
            let address: IpAddr = text.parse().map_err(|_| format!("'{text}' is not an IP address"))?;
            *text = address.to_canonical().to_string();
        }
        match self.parts().count() {
            0 => return Err("the entity is empty".into()),
            2.. if self.ip.is_some() => return Err("an ip excludes a user and a client-id".into()),
            _ => {}
        }
        Ok(self)
    }

    /// Checks a user or a client id that gets a quota from Ottla's commands or from HTTP. Kafka's request takes any name.
    ///
    /// # Errors
    /// If the name has a `*`, so that the quota would limit nobody.
    pub fn check_name(name: &str) -> Result<(), String> {
        if looks_like_pattern(name) {
            return Err(format!(
                "a quota for {name:?} would match nobody, because * is no wildcard here: name each client, or set a default quota"
            ));
        }
        Ok(())
    }

    /// Whether a quota of this kind can be for this entity.
    pub fn can_have(&self, kind: QuotaKind) -> bool {
        self.ip.is_some() == (kind == QuotaKind::ConnectionCreationRate)
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct QuotaChange {
    pub entity: QuotaEntity,
    pub kind: QuotaKind,
    /// The new value; `None` to remove the quota.
    pub value: Option<f64>,
}

/// The quotas of all entities.
#[derive(Clone, Debug, Default)]
pub struct Quotas(BTreeMap<QuotaEntity, BTreeMap<QuotaKind, f64>>);

impl Quotas {
    /// Sets a quota, or removes it.
    pub fn set(&mut self, entity: QuotaEntity, kind: QuotaKind, value: Option<f64>) {
        if let Some(value) = value {
            self.0.entry(entity).or_default().insert(kind, value);
        } else if let Some(values) = self.0.get_mut(&entity) {
            values.remove(&kind);
            if values.is_empty() {
                self.0.remove(&entity);
            }
        }
    }

    pub fn get(&self, entity: &QuotaEntity, kind: QuotaKind) -> Option<f64> {
        self.0.get(entity)?.get(&kind).copied()
    }

    /// All quotas, sorted.
    pub fn iter(&self) -> impl Iterator<Item = (&QuotaEntity, &BTreeMap<QuotaKind, f64>)> {
        self.0.iter()
    }

    pub fn len(&self) -> usize {
        self.0.values().map(BTreeMap::len).sum()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The quota that counts for a client: the most specific one. Returns its value, and the entity that shares it. A
    /// default gives each client a quota of its own, so the entity has the client's names.
    pub fn of_client(&self, kind: QuotaKind, user: &str, client_id: &str) -> Option<(QuotaEntity, f64)> {
        let user = || Some(user.to_owned());
        let client_id = || Some(client_id.to_owned());
        let by_precedence = [
            (Some(user()), Some(client_id())),
            (Some(user()), Some(None)),
            (Some(user()), None),
            (Some(None), Some(client_id())),
            (Some(None), Some(None)),
            (Some(None), None),
            (None, Some(client_id())),
            (None, Some(None)),
        ];
        by_precedence.into_iter().find_map(|(of_user, of_client)| {
            let entity = QuotaEntity { user: of_user, client_id: of_client, ip: None };
            let value = self.get(&entity, kind)?;
            let sharing = QuotaEntity {
                user: entity.user.map(|_| user()),
                client_id: entity.client_id.map(|_| client_id()),
                ip: None,
            };
            Some((sharing, value))
        })
    }

    /// How many connections an address may open per second.
    pub fn of_address(&self, ip: IpAddr) -> Option<f64> {
        let of = |ip| {
            let entity = QuotaEntity { ip: Some(ip), ..QuotaEntity::default() };
            self.get(&entity, QuotaKind::ConnectionCreationRate)
        };
        of(Some(ip.to_canonical().to_string())).or_else(|| of(None))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entity(user: Option<Option<&str>>, client_id: Option<Option<&str>>) -> QuotaEntity {
        let own = |part: Option<Option<&str>>| part.map(|name| name.map(str::to_owned));
        QuotaEntity { user: own(user), client_id: own(client_id), ip: None }
    }

    #[test]
    fn the_most_specific_quota_counts() {
        let kind = QuotaKind::ProducerByteRate;
        // From the least specific to the most specific, with the entity that shares the quota.
        let levels = [
            (entity(None, Some(None)), entity(None, Some(Some("c")))),
            (entity(None, Some(Some("c"))), entity(None, Some(Some("c")))),
            (entity(Some(None), None), entity(Some(Some("u")), None)),
            (entity(Some(None), Some(None)), entity(Some(Some("u")), Some(Some("c")))),
            (entity(Some(None), Some(Some("c"))), entity(Some(Some("u")), Some(Some("c")))),
            (entity(Some(Some("u")), None), entity(Some(Some("u")), None)),
            (entity(Some(Some("u")), Some(None)), entity(Some(Some("u")), Some(Some("c")))),
            (entity(Some(Some("u")), Some(Some("c"))), entity(Some(Some("u")), Some(Some("c")))),
        ];
        let mut quotas = Quotas::default();
        assert_eq!(quotas.of_client(kind, "u", "c"), None);
        for (value, (entity, sharing)) in (1..).map(f64::from).zip(levels) {
            quotas.set(entity.clone(), QuotaKind::ConsumerByteRate, Some(99.0));
            quotas.set(entity, kind, Some(value));
            assert_eq!(quotas.of_client(kind, "u", "c"), Some((sharing, value)));
        }
        assert_eq!(quotas.of_client(kind, "x", "y"), Some((entity(Some(Some("x")), Some(Some("y"))), 4.0)));
        assert_eq!(quotas.len(), 16);
        quotas.set(entity(Some(Some("u")), Some(Some("c"))), kind, None);
        assert_eq!(quotas.of_client(kind, "u", "c").unwrap().1, 7.0);
    }

    #[test]
    fn an_address_has_its_own_quota_or_the_default() {
        let mut quotas = Quotas::default();
        let ip =
            |name: Option<&str>| QuotaEntity { ip: Some(name.map(str::to_owned)), ..QuotaEntity::default() };
        quotas.set(ip(Some("10.0.0.1")), QuotaKind::ConnectionCreationRate, Some(5.0));
        assert_eq!(quotas.of_address("::ffff:10.0.0.1".parse().unwrap()), Some(5.0));
        assert_eq!(quotas.of_address("10.0.0.2".parse().unwrap()), None);
        quotas.set(ip(None), QuotaKind::ConnectionCreationRate, Some(9.0));
        assert_eq!(quotas.of_address("10.0.0.2".parse().unwrap()), Some(9.0));
    }

    #[test]
    fn values_are_checked() {
        for kind in QuotaKind::ALL {
            assert_eq!(QuotaKind::from_name(kind.name()), Some(kind));
            for invalid in [0.0, -1.0, f64::NAN, f64::INFINITY] {
                assert!(kind.check(invalid).is_err(), "{kind:?} {invalid}");
            }
            assert_eq!(kind.check(1000.0), Ok(()));
        }
        assert!(QuotaKind::ProducerByteRate.check(1.5).is_err());
        assert!(QuotaKind::ConnectionCreationRate.check(3e9).is_err());
        assert_eq!(QuotaKind::RequestPercentage.check(0.5), Ok(()));
    }
}
