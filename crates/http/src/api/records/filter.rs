//! Decides whether a record matches. This is the inner loop of a search.

use memchr::memmem::Finder;
use ottla_records::Record;

use super::decoder::Decoder;
use crate::request::Query;

/// The texts that a record must all contain.
pub(super) struct Filter(Vec<(Place, Finder<'static>)>);

#[derive(Clone, Copy)]
enum Place {
    Key,
    Header,
    Value,
    Any,
}

impl Filter {
    pub(super) fn parse(query: &Query) -> Self {
        let places =
            [("key", Place::Key), ("header", Place::Header), ("value", Place::Value), ("any", Place::Any)];
        Self(
            places
                .iter()
                .filter_map(|(name, place)| Some((*place, Finder::new(query.text(name)?).into_owned())))
                .collect(),
        )
    }

    pub(super) fn matches(&self, record: &Record<'_>, decoder: &mut Decoder) -> bool {
        self.0.iter().all(|(place, text)| match place {
            Place::Key => in_data(text, record.key, decoder),
            Place::Header => in_headers(text, record),
            Place::Value => in_data(text, record.value, decoder),
            Place::Any => {
                in_data(text, record.key, decoder)
                    || in_headers(text, record)
                    || in_data(text, record.value, decoder)
            }
        })
    }
}

fn in_data(text: &Finder<'_>, data: Option<&[u8]>, decoder: &mut Decoder) -> bool {
    let Some(bytes) = data else { return false };
    text.find(bytes).is_some()
        || bytes.first() == Some(&0)
            && decoder.searchable(bytes).is_some_and(|json| text.find(json.as_bytes()).is_some())
}

fn in_headers(text: &Finder<'_>, record: &Record<'_>) -> bool {
    record
        .headers
        .clone()
        .any(|it| text.find(it.key).is_some() || it.value.is_some_and(|it| text.find(it).is_some()))
}
