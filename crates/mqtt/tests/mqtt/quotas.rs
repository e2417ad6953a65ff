//! Quotas delay a client, and lose nothing.

use std::time::Duration;

use ottla_engine::rules::{QuotaChange, QuotaEntity, QuotaKind};
use tokio::time::Instant;

use crate::{
    client::Message,
    support::{block_on, connect, setup, start, subscriber},
};

#[test]
fn each_quota_slows_its_client_down() {
    // Each allows 100 of these messages in a second, and as many in one burst.
    for (kind, client_id, value) in [
        (QuotaKind::MqttMessageRate, "p", 100.0),
        (QuotaKind::ProducerByteRate, "p", 100_000.0),
        (QuotaKind::ConsumerByteRate, "s", 100_000.0),
    ] {
        let broker = start(&setup(&["quota.window.num=2"]));
        let entity = QuotaEntity { client_id: Some(Some(client_id.into())), ..QuotaEntity::default() };
        block_on(broker.broker().alter_quotas(vec![QuotaChange { entity, kind, value: Some(value) }]))
            .unwrap();
        let (mut client, started) = (subscriber(&broker, "s", "a", 1), Instant::now());
        connect(&broker, "p").publish_all((0..170).map(|number| Message::new("a", [number; 1000], 1)));
        (0..170).for_each(|number| assert_eq!(client.take().payload[0], number));
        assert!(started.elapsed() > Duration::from_millis(300), "{kind:?}");
    }
}
