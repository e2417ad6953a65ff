//! The quotas of clients, and how much of them they have used.

use std::{net::IpAddr, sync::atomic::Ordering, time::Duration};

use ottla_security::{Bucket, QuotaChange, QuotaEntity, QuotaKind, Quotas};
use ottla_storage::{QuotaRow, SecurityChange, StateStoreError};

use super::{ClientQuotas, Security, SecurityError, acl_rows::invalid_row};
use crate::settings::{BrokerSettings, ENTRY_BYTES, QuotaWindows};

/// The maximum number of quotas. They are all in memory.
const QUOTAS_MAX: usize = 10_000;

/// The entity and the name of a quota, and its value unless it is removed.
type StoredQuota = (ottla_storage::QuotaEntity, String, Option<f64>);

impl ClientQuotas {
    /// Replaces all quotas. Fails if a stored one is invalid.
    pub(super) fn replace(&self, rows: Vec<QuotaRow>) -> Result<(), StateStoreError> {
        self.put(Quotas::default(), rows.into_iter().map(|it| (it.entity, it.name, Some(it.value))).collect())
    }

    /// Changes some quotas. Fails if a stored one is invalid.
    pub(super) fn adopt(&self, changes: Vec<StoredQuota>) -> Result<(), StateStoreError> {
        if changes.is_empty() {
            return Ok(());
        }
        let quotas = self.quotas.read().clone();
        self.put(quotas, changes)
    }

    fn put(&self, mut quotas: Quotas, changes: Vec<StoredQuota>) -> Result<(), StateStoreError> {
        for change in changes {
            let kind = QuotaKind::from_name(&change.1).ok_or_else(|| invalid_row("quotas", &change))?;
            let (ottla_storage::QuotaEntity { user, client_id, ip }, _, value) = change;
            quotas.set(QuotaEntity { user, client_id, ip }, kind, value);
        }
        self.kinds.store(kinds(&quotas), Ordering::Relaxed);
        *self.quotas.write() = quotas;
        Ok(())
    }

    fn has(&self, kind: QuotaKind) -> bool {
        self.kinds.load(Ordering::Relaxed) & bit(kind) != 0
    }
}

fn bit(kind: QuotaKind) -> u8 {
    1 << kind as u8
}

fn kinds(quotas: &Quotas) -> u8 {
    quotas.iter().flat_map(|(_, values)| values.keys()).fold(0, |kinds, kind| kinds | bit(*kind))
}

/// Approximately how many bytes the quotas hold.
fn held_bytes(quotas: &Quotas) -> usize {
    let names = quotas.iter().flat_map(|(entity, _)| [&entity.user, &entity.client_id, &entity.ip]);
    quotas.len() * ENTRY_BYTES + names.flatten().flatten().map(String::len).sum::<usize>()
}

fn to_stored(QuotaChange { entity, kind, value }: QuotaChange) -> SecurityChange {
    let QuotaEntity { user, client_id, ip } = entity;
    let entity = ottla_storage::QuotaEntity { user, client_id, ip };
    let name = kind.name().to_owned();
    match value {
        Some(value) => SecurityChange::SetQuota(QuotaRow { entity, name, value }),
        None => SecurityChange::RemoveQuota { entity, name },
    }
}

fn bucket(settings: &BrokerSettings, kind: QuotaKind, rate: f64) -> Bucket {
    let QuotaWindows { count, length } = match kind {
        QuotaKind::ControllerMutationRate => settings.controller_quota_windows,
        _ => settings.quota_windows,
    };
    match kind {
        // As in Kafka, the current window does not count here, because it has just begun.
        QuotaKind::ProducerByteRate | QuotaKind::ConsumerByteRate | QuotaKind::MqttMessageRate => {
            Bucket::new(rate, (count - 1) * length)
        }
        QuotaKind::RequestPercentage => {
            Bucket { wait_max: length, ..Bucket::new(rate / 100.0, (count - 1) * length) }
        }
        QuotaKind::ConnectionCreationRate => {
            Bucket { wait_max: length, ..Bucket::new(rate, (count - 1) * length) }
        }
        QuotaKind::ControllerMutationRate => Bucket::new(rate, count * length),
    }
}

impl Security {
    pub fn quotas(&self) -> Quotas {
        self.quotas.quotas.read().clone()
    }

    /// Whether there is any quota.
    pub fn has_quotas(&self) -> bool {
        self.quotas.kinds.load(Ordering::Relaxed) != 0
    }

    /// The bucket of a client, with the entity that shares it. `None` if it has no quota of this kind.
    fn client_bucket(&self, kind: QuotaKind, user: &str, client_id: &str) -> Option<(QuotaEntity, Bucket)> {
        let quotas = &self.quotas;
        if !quotas.has(kind) {
            return None;
        }
        let (sharing, rate) = quotas.quotas.read().of_client(kind, user, client_id)?;
        Some((sharing, bucket(&self.env.settings(), kind, rate)))
    }

    /// Counts what a client has used. Returns how long it has to wait now. Request times are in seconds.
    pub fn use_quota(&self, kind: QuotaKind, user: &str, client_id: &str, amount: f64) -> Duration {
        let Some((sharing, bucket)) = self.client_bucket(kind, user, client_id) else {
            return Duration::ZERO;
        };
        self.quotas.usage.lock().take((kind, sharing), &bucket, amount, self.env.clock.monotonic())
    }

    /// The same, but only for a client that does not have to wait already.
    ///
    /// # Errors
    /// How long the client has to wait. Then nothing is counted.
    pub fn use_free_quota(
        &self,
        kind: QuotaKind,
        user: &str,
        client_id: &str,
        amount: f64,
    ) -> Result<(), Duration> {
        let Some((sharing, bucket)) = self.client_bucket(kind, user, client_id) else { return Ok(()) };
        let owner = (kind, sharing);
        let now = self.env.clock.monotonic();
        let mut usage = self.quotas.usage.lock();
        match usage.wait(&owner, &bucket, now) {
            Duration::ZERO => {
                usage.take(&owner, &bucket, amount, now);
                Ok(())
            }
            wait => Err(wait),
        }
    }

    /// How much a client may use at once: nothing while it has to wait. `None` if it has no quota of this kind.
    pub fn quota_burst(&self, kind: QuotaKind, user: &str, client_id: &str) -> Option<f64> {
        let (sharing, bucket) = self.client_bucket(kind, user, client_id)?;
        let wait = self.quotas.usage.lock().wait((kind, sharing), &bucket, self.env.clock.monotonic());
        Some(if wait.is_zero() { bucket.size() } else { 0.0 })
    }

    /// Counts a new connection from an address.
    ///
    /// # Errors
    /// How long the address has to wait, if the connection exceeds its quota. Then it does not count.
    pub fn use_connection_quota(&self, ip: IpAddr) -> Result<(), Duration> {
        let quotas = &self.quotas;
        let kind = QuotaKind::ConnectionCreationRate;
        let rate = if quotas.has(kind) { quotas.quotas.read().of_address(ip) } else { None };
        let Some(rate) = rate else { return Ok(()) };
        let bucket = bucket(&self.env.settings(), kind, rate);
        let now = self.env.clock.monotonic();
        quotas.usage.lock().take_if_held((kind, ip.to_canonical()), &bucket, 1.0, now)
    }

    /// Counts a new connection. Returns how long the broker should wait before it accepts it
    /// (`max.connection.creation.rate`).
    pub fn pace_connection(&self) -> Duration {
        let kind = QuotaKind::ConnectionCreationRate;
        let Some(rate) = self.env.settings().connection_creation_rate_max else { return Duration::ZERO };
        let bucket = bucket(&self.env.settings(), kind, rate.into());
        let now = self.env.clock.monotonic();
        self.quotas.usage.lock().take(kind, &bucket, 1.0, now)
    }

    pub(crate) async fn alter_quotas(&self, changes: Vec<QuotaChange>) -> Result<(), SecurityError> {
        let mut quotas = self.quotas();
        let before = held_bytes(&quotas);
        for QuotaChange { entity, kind, value } in &changes {
            quotas.set(entity.clone(), *kind, *value);
        }
        if quotas.len() > QUOTAS_MAX {
            return Err(SecurityError::Limit(format!("the broker supports at most {QUOTAS_MAX} quotas")));
        }
        self.env.check_growth("quotas", before, held_bytes(&quotas)).map_err(SecurityError::Limit)?;
        let stored = changes.into_iter().map(to_stored).collect();
        self.env.storage.security().change_security(stored).await?;
        let current = &self.quotas;
        current.kinds.store(kinds(&quotas), Ordering::Relaxed);
        *current.quotas.write() = quotas;
        Ok(())
    }
}
