//! The checksum of an upload. Stores differ in which ones they check, and ignore or refuse the others. So the first upload tries them.

use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue};
use md5::{Digest, Md5};
use ottla_records::crc::crc32c_append;

/// A checksum in a header.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Checksum {
    Crc32c,
    Md5,
    GoogleCrc32c,
}

impl Checksum {
    /// Those of S3, the cheapest first.
    pub(super) const ALL: [Self; 2] = [Self::Crc32c, Self::Md5];

    /// The header for an object with these pieces.
    pub(super) fn header(self, pieces: &[Bytes]) -> HeaderMap {
        self.header_with_crc(pieces, None)
    }

    /// The same if the CRC-32C of the pieces may be known.
    pub(super) fn header_with_crc(self, pieces: &[Bytes], known: Option<u32>) -> HeaderMap {
        let compute = || pieces.iter().fold(0, |crc, piece| crc32c_append(crc, piece));
        let crc = || BASE64_STANDARD.encode(known.unwrap_or_else(compute).to_be_bytes());
        let (name, value) = match self {
            Self::Crc32c => ("x-amz-checksum-crc32c", crc()),
            Self::GoogleCrc32c => ("x-goog-hash", format!("crc32c={}", crc())),
            Self::Md5 => (
                "content-md5",
                BASE64_STANDARD.encode(pieces.iter().fold(Md5::new(), Md5::chain_update).finalize()),
            ),
        };
        let value = HeaderValue::try_from(value).expect("Base64 is valid in a header");
        HeaderMap::from_iter([(HeaderName::from_static(name), value)])
    }
}
