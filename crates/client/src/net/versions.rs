//! The API versions that a broker supports.

use std::collections::HashMap;

use ottla_protocol::{ApiKey, Request, messages::api_versions::ApiVersion};

use crate::error::{Error, ErrorKind, Reason};

/// The first version of Metadata in which an empty list of topics means no topics. A missing list means all
/// topics.
pub(crate) const EMPTY_IS_NONE_FROM: i16 = 1;

/// The API versions of a broker, as it reported them (KIP-35).
#[derive(Clone, Debug, Default)]
pub(crate) struct Versions {
    broker: String,
    apis: HashMap<ApiKey, (i16, i16)>,
}

/// The versions that can express a request. A number stands for that version and all later ones.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Wanted {
    pub(crate) least: i16,
    pub(crate) most: i16,
}

impl From<i16> for Wanted {
    fn from(least: i16) -> Self {
        Self { least, most: i16::MAX }
    }
}

/// The constants of a request's type.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Api {
    pub(super) key: ApiKey,
    pub(crate) name: &'static str,
    last_version: i16,
}

impl Api {
    pub(super) fn of<R: Request>() -> Self {
        Self { key: R::API_KEY, name: api_name::<R>(), last_version: *R::VERSIONS.end() }
    }
}

impl Versions {
    /// `broker` is the name used in errors.
    pub(crate) fn new(broker: String, told: &[ApiVersion]) -> Self {
        let apis = told.iter().map(|api| (api.api_key, (api.min_version, api.max_version))).collect();
        Self { broker, apis }
    }

    /// The newest version of a request that both sides support.
    ///
    /// # Errors
    /// `UnsupportedVersion`. The text names the API and the versions of both sides.
    pub(crate) fn newest<R: Request>(&self) -> Result<i16, Error> {
        self.from::<R>(0)
    }

    /// The same, among the versions that can express the request.
    ///
    /// # Errors
    /// `UnsupportedVersion`. The text names the API and the versions of both sides.
    pub(crate) fn from<R: Request>(&self, wanted: impl Into<Wanted>) -> Result<i16, Error> {
        self.choose(Api::of::<R>(), wanted.into())
    }

    /// Like [`from`](Self::from), for any API.
    pub(super) fn choose(&self, api: Api, Wanted { least, most }: Wanted) -> Result<i16, Error> {
        let (first, last) = (least.max(oldest(api.key)), most.min(newest(api, least)));
        let unsupported = |has: String| {
            let api = api.name;
            let broker = &self.broker;
            let what =
                format!("{broker} {has}; this client needs version {first} to {last} of {api} for this");
            Error::new(ErrorKind::UnsupportedVersion, what)
        };
        let Some((min, max)) = self.apis.get(&api.key) else {
            let error = unsupported(format!("does not have the API {}", api.name));
            return Err(error.with_reason(Reason::MissingApi));
        };
        let newest = last.min(*max);
        if newest < first.max(*min) {
            return Err(unsupported(format!("has versions {min} to {max} of {}", api.name)));
        }
        Ok(newest)
    }
}

/// The oldest version of an API that this client uses, the same as in Kafka 4's own clients (KIP-896). Older
/// versions carry records in formats that it does not support, or lack features that it needs.
fn oldest(api: ApiKey) -> i16 {
    match api {
        ApiKey::FETCH => 4,
        ApiKey::PRODUCE => 3,
        ApiKey::CREATE_TOPICS | ApiKey::OFFSET_COMMIT | ApiKey::OFFSET_FOR_LEADER_EPOCH => 2,
        ApiKey::DELETE_TOPICS | ApiKey::DESCRIBE_CONFIGS | ApiKey::LIST_OFFSETS | ApiKey::OFFSET_FETCH => 1,
        _ => 0,
    }
}

/// The newest version of a request that this client uses. Later versions only name groups and topics in other ways, or add
/// fields that the client does not use. A caller that names several groups asks for such a version with `least`.
fn newest(api: Api, least: i16) -> i16 {
    match api.key {
        ApiKey::FIND_COORDINATOR => least.max(3),
        ApiKey::OFFSET_FETCH => least.max(7),
        ApiKey::API_VERSIONS => 4,
        ApiKey::DELETE_GROUPS => 2,
        ApiKey::TXN_OFFSET_COMMIT => 5,
        _ => api.last_version,
    }
}

/// The name of an API without the suffix `Request`.
pub(crate) fn api_name<R: Request>() -> &'static str {
    R::NAME.strip_suffix("Request").unwrap_or(R::NAME)
}

#[cfg(test)]
mod tests {
    use ottla_protocol::{
        Message,
        messages::{
            create_topics::CreateTopicsRequest, fetch::FetchRequest, metadata::MetadataRequest,
            produce::ProduceRequest, txn_offset_commit::TxnOffsetCommitRequest,
        },
    };

    use super::*;

    fn versions(min_version: i16, max_version: i16) -> Versions {
        let api = ApiVersion { api_key: ApiKey::METADATA, min_version, max_version, ..ApiVersion::default() };
        Versions::new("broker 3 (kafka-3:9092)".into(), &[api])
    }

    #[test]
    fn the_newest_common_version_is_used() {
        assert_eq!(versions(0, 7).newest::<MetadataRequest>().unwrap(), 7);
        let ours = *MetadataRequest::VERSIONS.end();
        assert_eq!(versions(0, i16::MAX).newest::<MetadataRequest>().unwrap(), ours);
        assert_eq!(versions(ours, ours + 5).newest::<MetadataRequest>().unwrap(), ours);
        assert_eq!(versions(0, 7).from::<MetadataRequest>(7).unwrap(), 7);
    }

    /// Version 6 has only the ids of topics, and a producer knows only their names.
    #[test]
    fn offsets_in_a_transaction_are_sent_with_the_names_of_their_topics() {
        let api = ApiVersion { api_key: ApiKey::TXN_OFFSET_COMMIT, max_version: 6, ..Default::default() };
        assert_eq!(Versions::new("broker 3".into(), &[api]).from::<TxnOffsetCommitRequest>(5).unwrap(), 5);
    }

    /// This client does not support message sets, so it refuses brokers that support nothing newer.
    #[test]
    fn brokers_without_record_batches_are_refused() {
        #[track_caller]
        fn check<R: Request>(last_refused: i16) {
            let told = |max_version| {
                let api =
                    ApiVersion { api_key: R::API_KEY, min_version: 0, max_version, ..Default::default() };
                Versions::new("broker 3 (kafka-3:9092)".into(), &[api])
            };
            let first = last_refused + 1;
            assert_eq!(told(first).newest::<R>().unwrap(), first);
            let error = told(last_refused).newest::<R>().unwrap_err();
            assert_eq!(error.kind(), ErrorKind::UnsupportedVersion);
            let api = api_name::<R>();
            let last = R::VERSIONS.end();
            let expected = format!(
                "has versions 0 to {last_refused} of {api}; this client needs version {first} to {last} of {api}"
            );
            assert!(error.to_string().contains(&expected), "{error}");
        }
        check::<ProduceRequest>(2);
        check::<FetchRequest>(3);
        check::<CreateTopicsRequest>(1);
    }

    #[test]
    fn the_error_names_the_api_that_a_broker_lacks() {
        let refused = |versions: Versions, least| versions.from::<MetadataRequest>(least).unwrap_err();
        let error = refused(versions(0, 7), 10);
        assert_eq!(error.kind(), ErrorKind::UnsupportedVersion);
        let text = error.to_string();
        assert!(text.contains("broker 3 (kafka-3:9092) has versions 0 to 7 of Metadata"), "{text}");
        assert!(text.contains("version 10 to 13"), "{text}");
        // A broker that is too new, and an invalid range.
        assert!(versions(100, 200).newest::<MetadataRequest>().is_err());
        assert!(versions(7, 0).newest::<MetadataRequest>().is_err());
        let missing = versions(0, 7).newest::<ProduceRequest>().unwrap_err();
        assert_eq!((error.reason(), missing.reason()), (None, Some(Reason::MissingApi)));
        let text = missing.to_string();
        assert!(text.contains("does not have the API Produce"), "{text}");
    }
}
