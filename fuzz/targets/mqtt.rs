//! Packets as MQTT clients send them, and names and filters.

#![no_main]

#[path = "../checks/allocations.rs"]
mod allocations;
#[path = "../checks/mqtt.rs"]
mod checks;

libfuzzer_sys::fuzz_target!(|data: &[u8]| checks::check_mqtt(data));
