//! A stored record in the form that searches and exports take.

use ottla_records::Record;
use ottla_search::Headers;

pub(crate) fn view<'a>(
    partition: usize,
    record: &Record<'a>,
) -> ottla_search::Record<'a, impl Headers<'a> + use<'a>> {
    ottla_search::Record {
        partition: partition as i32,
        offset: record.offset.0,
        timestamp: record.timestamp.0,
        key: record.key,
        value: record.value,
        headers: record.headers.clone().map(|it| (String::from_utf8_lossy(it.key), it.value)),
    }
}
