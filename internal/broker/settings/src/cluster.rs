//! The settings of a broker in a cluster.

use std::time::Duration;

use crate::{value::Values, zone_networks::ZoneNetworks};

/// `broker.rack`, and the settings that begin with `cluster.`, except the secret `cluster.database`.
#[derive(Clone, Debug, PartialEq)]
pub struct ClusterSettings {
    /// `cluster.address.check.enable`.
    pub checks_address: bool,
    /// `cluster.balance.enable`.
    pub balances: bool,
    /// `cluster.balance.interval.ms`.
    pub balance_interval: Duration,
    /// `cluster.bucket`.
    pub bucket: Option<String>,
    /// `cluster.bucket.instance.role`.
    pub uses_instance_role: bool,
    /// `cluster.bucket.takeover`.
    pub takeover_code: Option<String>,
    /// `cluster.unclean.failover.enable`.
    pub accepts_unclean_failover: bool,
    /// `broker.rack`.
    pub zone: Option<String>,
    /// `cluster.zone.client.ids`.
    pub reads_zones_in_client_ids: bool,
    /// `cluster.zone.networks`.
    pub zone_networks: ZoneNetworks,
    /// `cluster.zone.reads`.
    pub reads_in_zone: bool,
    /// `cluster.zone.replicas`.
    pub has_replica_in_each_zone: bool,
    /// `cluster.upload.interval.ms`.
    pub upload_interval: Duration,
    /// `cluster.inline.bytes.per.second`.
    pub inline_bytes_per_second: usize,
    /// `cluster.deletion.delay.ms`.
    pub deletion_delay: Duration,
}

impl ClusterSettings {
    pub(crate) fn of(values: &impl Values) -> Self {
        let text = |name| values.value(name).map(|value| value.to_string()).filter(|text| !text.is_empty());
        Self {
            checks_address: values.boolean("cluster.address.check.enable"),
            balances: values.boolean("cluster.balance.enable"),
            balance_interval: Duration::from_millis(values.number("cluster.balance.interval.ms")),
            bucket: text("cluster.bucket"),
            uses_instance_role: values.boolean("cluster.bucket.instance.role"),
            takeover_code: text("cluster.bucket.takeover"),
            accepts_unclean_failover: values.boolean("cluster.unclean.failover.enable"),
            zone: text("broker.rack"),
            reads_zones_in_client_ids: values.boolean("cluster.zone.client.ids"),
            zone_networks: text("cluster.zone.networks")
                .and_then(|it| ZoneNetworks::parse(&it))
                .unwrap_or_default(),
            reads_in_zone: values.boolean("cluster.zone.reads"),
            has_replica_in_each_zone: values.boolean("cluster.zone.replicas"),
            upload_interval: Duration::from_millis(values.number("cluster.upload.interval.ms")),
            inline_bytes_per_second: values.number("cluster.inline.bytes.per.second"),
            deletion_delay: Duration::from_millis(values.number("cluster.deletion.delay.ms")),
        }
    }
}
