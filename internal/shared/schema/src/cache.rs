//! Remembers schemas and unusable ids. The least recently used entry leaves first.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use hashlink::LruCache;

use crate::{Error, SchemaName, fetched::Schema};

const ENTRIES_MAX: usize = 1000;
/// The limit for the text of all schemas. Their parsed form grows with it.
const BYTES_MAX: usize = 16 << 20;
/// How long an id counts as unusable. Its schema may be imported or replicated later.
const FAILURE_LIFETIME: Duration = Duration::from_secs(30);

pub(crate) struct Cache(LruCache<SchemaName, Entry>);

struct Entry {
    schema: Result<Arc<Schema>, Error>,
    bytes: usize,
    loaded: Instant,
}

impl Default for Cache {
    fn default() -> Self {
        Self(LruCache::new(ENTRIES_MAX))
    }
}

impl Cache {
    /// `load` returns the schema and the size of its text. Failures of the registry itself are not remembered.
    pub fn get(
        &mut self,
        id: SchemaName,
        now: Instant,
        load: impl FnOnce() -> Result<(Schema, usize), Error>,
    ) -> Result<Arc<Schema>, Error> {
        if let Some(known) = self.known(id, now) {
            return known;
        }
        let (schema, bytes) = match load() {
            Ok((schema, bytes)) => (Ok(Arc::new(schema)), bytes),
            Err(error) if error.is_about_record() => (Err(error), 0),
            Err(error) => return Err(error),
        };
        self.0.remove(&id);
        while self.0.iter().map(|(_, it)| it.bytes).sum::<usize>() >= BYTES_MAX {
            self.0.remove_lru();
        }
        self.0.insert(id, Entry { schema: schema.clone(), bytes, loaded: now });
        schema
    }

    /// `None` if the schema must be loaded.
    pub fn known(&mut self, id: SchemaName, now: Instant) -> Option<Result<Arc<Schema>, Error>> {
        let entry = self.0.get(&id).filter(|it| it.schema.is_ok() || now - it.loaded < FAILURE_LIFETIME)?;
        Some(entry.schema.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::{SchemaName::Id, *};
    use crate::http;

    #[test]
    fn an_unknown_id_is_asked_for_again_later() {
        let mut cache = Cache::default();
        let now = http::now();
        assert!(cache.get(Id(1), now, || Err(Error::record("unknown"))).is_err());
        assert!(cache.get(Id(1), now + FAILURE_LIFETIME / 2, || Ok((Schema::Json, 0))).is_err());
        assert!(cache.get(Id(1), now + FAILURE_LIFETIME, || Ok((Schema::Json, 0))).is_ok());
    }

    #[test]
    fn the_size_is_bounded_and_a_schema_in_use_stays() {
        for (bytes, entries) in [(1, ENTRIES_MAX), (BYTES_MAX / 4, 4)] {
            let mut cache = Cache::default();
            let now = http::now();
            for id in 0..1100_u16 {
                cache.get(Id(id.into()), now, || Ok((Schema::Json, bytes))).unwrap();
                cache.get(Id(0), now, || panic!("evicted")).unwrap();
            }
            assert_eq!(cache.0.len(), entries);
        }
    }
}
