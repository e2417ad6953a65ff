//! The *home* of MQTT in an imported cluster: the broker with the node id of the former single broker.
//!
//! Devices may know only its address. So it serves MQTT whenever it can, and another broker reports if no device finds it.

use std::time::Duration;

use ottla_engine::{Broker, load_note};
use ottla_storage::{
    NOTE_SETTING, SettingsOwner, StateStoreError, StoredSettings,
    conditions::{Case, catalogue::MQTT_DEVICES_MISSING},
    note_owner,
};
use tokio::time::sleep;

const NOTE: &str = "mqtt.home";
/// Devices that know this broker's address have usually tried it after this time.
const ARRIVAL_MAX: Duration = Duration::from_secs(60);
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// The note that makes this broker the home.
pub fn home_note(node_id: i32) -> (SettingsOwner, StoredSettings) {
    (note_owner(NOTE), [(NOTE_SETTING.into(), node_id.to_string())].into())
}

/// The node id of the home, if the cluster has one.
pub(crate) async fn read(broker: &Broker) -> Result<Option<i32>, StateStoreError> {
    Ok(load_note(broker.env(), NOTE).await?.and_then(|text| text.parse().ok()))
}

/// Reports while no client has reached this broker, which stands in for the home.
pub(crate) async fn await_devices(broker: &Broker, home: i32) {
    let received = || broker.metrics().mqtt.bytes_in.get();
    let before = received();
    sleep(ARRIVAL_MAX).await;
    while received() == before {
        let detail = format!("it serves MQTT in place of broker {home}, whose address the devices know");
        broker.conditions().set(&MQTT_DEVICES_MISSING, vec![Case::of_broker(&detail)]);
        sleep(LOOK_INTERVAL).await;
    }
    broker.conditions().set(&MQTT_DEVICES_MISSING, Vec::new());
}
