//! Random values in the oracle's types. A seed decides them all.

use std::sync::Arc;

use mqtt_proto::{Pid, QoS, QosPid, TopicFilter, TopicName, v5};
use ottla_mqtt_protocol::Version;

use crate::checks::VERSIONS;

/// Runs a check for each version with many seeds. `OTTLA_MQTT_PACKETS` sets their number.
pub fn for_each_seed(check: impl Fn(&mut Values, Version)) {
    let seeds = std::env::var("OTTLA_MQTT_PACKETS").map_or(200, |text| text.parse().unwrap());
    for seed in 0..seeds {
        for version in VERSIONS {
            // If the check panics, the last line names the case.
            println!("seed {seed}, {version:?}");
            check(&mut Values { state: seed, is_small: false }, version);
        }
    }
}

pub struct Values {
    pub state: u64,
    /// Whether strings and payloads have only a few bytes.
    pub is_small: bool,
}

impl Values {
    pub fn below(&mut self, end: usize) -> usize {
        self.state =
            self.state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.state >> 32) as usize % end
    }

    pub fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }

    pub fn flag(&mut self) -> bool {
        self.below(2) == 1
    }

    pub fn maybe<T>(&mut self, make: impl FnOnce(&mut Self) -> T) -> Option<T> {
        self.flag().then(|| make(self))
    }

    /// From one to four items.
    pub fn list<T>(&mut self, make: impl Fn(&mut Self) -> T) -> Vec<T> {
        Vec::from_iter((0..=self.below(4)).map(|_| make(self)))
    }

    /// A positive number of at most so many bits. Small numbers are as likely as large ones.
    pub fn positive(&mut self, bits: usize) -> u32 {
        let bits = 1 + self.below(bits);
        1 + self.below((1 << bits) - 1) as u32
    }

    pub fn short(&mut self) -> u16 {
        self.positive(16) as u16
    }

    pub fn long(&mut self) -> u32 {
        self.positive(32)
    }

    pub fn id(&mut self) -> Pid {
        self.short().try_into().unwrap()
    }

    pub fn qos(&mut self) -> QoS {
        self.pick(&[QoS::Level0, QoS::Level1, QoS::Level2])
    }

    /// One of the codes that the oracle knows for a packet.
    pub fn code<T: Copy>(&mut self, from_u8: fn(u8) -> Option<T>) -> T {
        self.pick(&Vec::from_iter((0..=255).filter_map(from_u8)))
    }

    pub fn subscription_id(&mut self) -> v5::VarByteInt {
        self.positive(28).try_into().unwrap()
    }

    pub fn bytes<T: From<Vec<u8>>>(&mut self) -> T {
        let piece = Vec::from_iter((0..self.below(4)).map(|_| self.below(256) as u8));
        piece.repeat(self.repeats(piece.len())).into()
    }

    pub fn text(&mut self) -> Arc<str> {
        let piece =
            String::from_iter((0..self.below(4)).map(|_| self.pick(&['a', ' ', '#', 'ß', '\u{feff}', '😀'])));
        piece.repeat(self.repeats(piece.len())).into()
    }

    pub fn name(&mut self) -> TopicName {
        format!("{}/n", self.list(|it| it.pick(&["a", "", "$b", "größe"])).join("/"))
            .as_str()
            .try_into()
            .unwrap()
    }

    pub fn filter(&mut self) -> TopicFilter {
        let start = self.pick(&["", "$share/g/"]);
        let levels = self.list(|it| it.pick(&["a", "", "+", "ß"]));
        format!("{start}{}/{}", levels.join("/"), self.pick(&["#", "+", "f"])).as_str().try_into().unwrap()
    }

    pub fn user_properties(&mut self) -> Vec<v5::UserProperty> {
        self.maybe(|it| it.list(|it| v5::UserProperty { name: it.text(), value: it.text() }))
            .unwrap_or_default()
    }

    /// A message with the properties that both clients and servers send.
    pub fn message(&mut self) -> v5::Publish {
        let id = self.id();
        let payload_is_utf8 = self.maybe(Self::flag);
        let qos_pid = self.pick(&[QosPid::Level0, QosPid::Level1(id), QosPid::Level2(id)]);
        v5::Publish {
            dup: self.flag() && qos_pid != QosPid::Level0,
            retain: self.flag(),
            qos_pid,
            topic_name: self.name(),
            payload: if payload_is_utf8 == Some(true) {
                self.text().as_bytes().to_vec().into()
            } else {
                self.bytes()
            },
            properties: v5::PublishProperties {
                payload_is_utf8,
                message_expiry_interval: self.maybe(Self::long),
                response_topic: self.maybe(Self::name),
                correlation_data: self.maybe(Self::bytes),
                user_properties: self.user_properties(),
                content_type: self.maybe(Self::text),
                ..Default::default()
            },
        }
    }

    /// How often to repeat a piece. A few strings have the greatest length.
    fn repeats(&mut self, piece_len: usize) -> usize {
        match self.below(200) {
            _ if self.is_small => 1,
            0 => usize::from(u16::MAX) / piece_len.max(1),
            1..30 => self.below(100),
            _ => 1,
        }
    }
}
