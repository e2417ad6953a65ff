//! The small values that packets carry.

/// A version of the protocol.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Version {
    /// MQTT 3.1.
    V31,
    /// MQTT 3.1.1.
    V311,
    /// MQTT 5.0.
    V5,
}

impl Version {
    /// Its number, such as `3.1.1`.
    pub fn name(self) -> &'static str {
        match self {
            Self::V31 => "3.1",
            Self::V311 => "3.1.1",
            Self::V5 => "5.0",
        }
    }
}

/// A quality of service. `as u8` gives its number.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum QoS {
    /// QoS 0.
    AtMostOnce,
    /// QoS 1.
    AtLeastOnce,
    /// QoS 2.
    ExactlyOnce,
}

impl QoS {
    pub fn from_number(number: u8) -> Option<Self> {
        [Self::AtMostOnce, Self::AtLeastOnce, Self::ExactlyOnce].get(usize::from(number)).copied()
    }
}

/// The packets that answer a PUBLISH, and each other. `as u8` gives the packet's type.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Ack {
    /// PUBACK ends QoS 1.
    PubAck = 4,
    /// PUBREC: the receiver has the message of QoS 2.
    PubRec,
    /// PUBREL: the sender will not send it again.
    PubRel,
    /// PUBCOMP: the receiver has forgotten its packet id.
    PubComp,
}

/// A reason code of MQTT 5. The encoders translate it for older versions.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Reason(pub u8);

#[expect(missing_docs, reason = "the names are those of the specification")]
impl Reason {
    pub const SUCCESS: Self = Self(0);
    pub const NO_SUBSCRIPTION_EXISTED: Self = Self(0x11);
    pub const MALFORMED_PACKET: Self = Self(0x81);
    pub const PROTOCOL_ERROR: Self = Self(0x82);
    pub const UNSUPPORTED_PROTOCOL_VERSION: Self = Self(0x84);
    pub const CLIENT_IDENTIFIER_NOT_VALID: Self = Self(0x85);
    pub const BAD_USER_NAME_OR_PASSWORD: Self = Self(0x86);
    pub const NOT_AUTHORIZED: Self = Self(0x87);
    pub const SERVER_BUSY: Self = Self(0x89);
    pub const SERVER_SHUTTING_DOWN: Self = Self(0x8b);
    pub const BAD_AUTHENTICATION_METHOD: Self = Self(0x8c);
    pub const KEEP_ALIVE_TIMEOUT: Self = Self(0x8d);
    pub const SESSION_TAKEN_OVER: Self = Self(0x8e);
    pub const TOPIC_FILTER_INVALID: Self = Self(0x8f);
    pub const TOPIC_NAME_INVALID: Self = Self(0x90);
    pub const PACKET_IDENTIFIER_NOT_FOUND: Self = Self(0x92);
    pub const TOPIC_ALIAS_INVALID: Self = Self(0x94);
    pub const PACKET_TOO_LARGE: Self = Self(0x95);
    pub const QUOTA_EXCEEDED: Self = Self(0x97);
    pub const ADMINISTRATIVE_ACTION: Self = Self(0x98);
    pub const PAYLOAD_FORMAT_INVALID: Self = Self(0x99);
}

impl Reason {
    /// Whether it reports a failure.
    pub fn is_failure(self) -> bool {
        self.0 >= 0x80
    }
}

/// When a new subscription gets the retained messages.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum RetainHandling {
    /// Always.
    Send,
    /// Unless it replaces a subscription.
    SendIfNew,
    /// Never.
    DoNotSend,
}

/// The options of a subscription.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Options {
    /// The highest QoS of its messages.
    pub qos: QoS,
    /// Whether the client's own messages are left out.
    pub no_local: bool,
    /// Whether messages keep their retain flag.
    pub retain_as_published: bool,
    /// When it gets the retained messages.
    pub retain_handling: RetainHandling,
}

impl Options {
    /// Reads the byte of a SUBSCRIBE. `None` if it is invalid.
    pub fn from_byte(byte: u8) -> Option<Self> {
        let handlings = [RetainHandling::Send, RetainHandling::SendIfNew, RetainHandling::DoNotSend];
        Some(Self {
            qos: QoS::from_number(byte & 3)?,
            no_local: byte & 4 != 0,
            retain_as_published: byte & 8 != 0,
            retain_handling: *handlings.get(usize::from(byte >> 4))?,
        })
    }

    /// The byte of a SUBSCRIBE.
    pub fn to_byte(self) -> u8 {
        self.qos as u8
            | u8::from(self.no_local) << 2
            | u8::from(self.retain_as_published) << 3
            | (self.retain_handling as u8) << 4
    }
}
