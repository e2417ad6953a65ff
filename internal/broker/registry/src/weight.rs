//! Bounds the memory for parsing. A parsed text can be a hundred times as large as the text.

use std::sync::atomic::Ordering;

use tokio::sync::SemaphorePermit;

use crate::{Registry, registry::BODIES_WEIGHT_MAX};

/// A body of up to this weight never waits.
const LIGHT_WEIGHT_MAX: usize = 128 << 10;

impl Registry {
    /// Refuses new schemas that need more memory than this while they are parsed.
    pub fn limit_parsing(&self, bytes: usize) {
        self.parsing_bytes_max.store(bytes, Ordering::Relaxed);
    }

    pub(crate) fn check_weight(&self, schema: &str) -> Result<(), String> {
        let needed = weight(schema.as_bytes());
        let most = self.parsing_bytes_max.load(Ordering::Relaxed);
        if needed <= most {
            return Ok(());
        }
        Err(format!(
            "parsing it may take {} MiB, but the limit is {} MiB; let the broker's process have more memory beside memory.budget",
            needed.div_ceil(1 << 20),
            most >> 20
        ))
    }

    /// Waits until a request may parse this body.
    pub(crate) async fn admit(&self, body: &[u8]) -> Option<SemaphorePermit<'_>> {
        let weight = Some(weight(body)).filter(|weight| *weight > LIGHT_WEIGHT_MAX)?;
        self.bodies.acquire_many(weight.min(BODIES_WEIGHT_MAX) as u32).await.ok()
    }
}

/// An estimate of the bytes that JSON or Protobuf takes while it is parsed.
fn weight(text: &[u8]) -> usize {
    let of_byte = |byte: &u8| match byte {
        b';' => 1500,
        b'{' => 800,
        b'[' | b',' => 120,
        _ => 16,
    };
    text.iter().map(of_byte).sum()
}
