//! The traits of complete messages, which the derive macro implements, and their common code.

use std::ops::RangeInclusive;

use bytes::Bytes;

use crate::{
    ApiKey, DecodeError, EncodeError, Encoder, Reader,
    error::{DecodeErrorKind, EncodeErrorKind},
    wire::{Version, Wire},
};

/// A message with its own versions.
pub trait Message: Wire + Send + Sync + 'static {
    /// The name in Kafka's schemas.
    const NAME: &'static str;

    /// The versions that this struct has.
    const VERSIONS: RangeInclusive<i16>;

    /// The first version with compact lengths and tagged fields (KIP-482); `i16::MAX` if there is none.
    const FLEXIBLE_FROM: i16;

    /// Decodes the message at the position of `reader`.
    ///
    /// # Errors
    /// The version is unknown, or the message is invalid. The error contains the name of the field.
    fn decode(reader: &mut Reader<'_>, version: i16) -> Result<Self, DecodeError> {
        let result = match known_version::<Self>(version) {
            Some(known) => Self::read(reader, known),
            None => Err(reader.error(DecodeErrorKind::UnsupportedVersion { version })),
        };
        result.map_err(|error| error.in_message(Self::NAME, version))
    }

    /// Decodes a message that consists of all `bytes`, with the default element limit of [`Reader`].
    ///
    /// # Errors
    /// The errors of [`Message::decode`], or additional bytes after the message.
    fn from_bytes(bytes: &Bytes, version: i16) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(bytes);
        let message = Self::decode(&mut reader, version)?;
        reader.finish().map_err(|error| error.in_message(Self::NAME, version))?;
        Ok(message)
    }

    /// Encodes the message without a frame.
    ///
    /// # Errors
    /// The version is unknown, or a value cannot be encoded in it. The error contains the name of the field.
    /// The output before that field stays in `out`.
    fn encode(&self, out: &mut Encoder, version: i16) -> Result<(), EncodeError> {
        let result = match known_version::<Self>(version) {
            Some(known) => self.write(out, known),
            None => Err(EncodeError::new(EncodeErrorKind::UnsupportedVersion { version })),
        };
        result.map_err(|error| error.in_message(Self::NAME, version))
    }

    /// The number of bytes that [`Message::encode`] writes if it succeeds.
    fn encoded_size(&self, version: i16) -> usize {
        known_version::<Self>(version).map_or(0, |known| self.size(known))
    }
}

/// A request.
pub trait Request: Message {
    /// The key of the API.
    const API_KEY: ApiKey;

    /// The response, which has the same version.
    type Response: Response;
}

/// A response.
pub trait Response: Message {
    /// The key of the API.
    const API_KEY: ApiKey;
}

fn known_version<M: Message>(number: i16) -> Option<Version> {
    M::VERSIONS.contains(&number).then_some(Version { number, flexible: number >= M::FLEXIBLE_FROM })
}
