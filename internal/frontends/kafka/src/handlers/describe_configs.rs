//! DescribeConfigs (32), versions 0 to 4: returns the settings of topics, brokers, groups and client metrics, with
//! their sources, synonyms and documentation, and the levels of the log.

use std::collections::HashSet;

use bytes::{BufMut, BytesMut};
use ottla_engine::{
    LogLevel,
    rules::{Operation, ResourceKind},
    settings::{
        Brokers, Described, Kind, Source, Synonym, describe_all_brokers, describe_broker,
        describe_client_metrics, describe_group, describe_topic_with,
    },
};
use ottla_protocol::{
    EncodeError, Encoder, ErrorCode, Message, Piece, Str,
    messages::describe_configs::{
        DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResourceResult,
        DescribeConfigsResponse, DescribeConfigsResult, DescribeConfigsSynonym,
    },
    wire::{Version, Wire},
};
use ottla_storage::ORDER_VIEW;
use tokio::task::yield_now;

use super::config_resource::{ConfigResource, Refusal, TOPIC};
use crate::{
    context::{Call, Context},
    memory::ResponseMemory,
    reply::{Frame, Part, Reply},
};

/// Once a response has this many bytes, its remaining resources are refused. It suffices for 10,000 topics with
/// synonyms.
const RESPONSE_BYTES_MAX: usize = 32 << 20;
/// The most bytes that [`enclose`] adds.
const ENCLOSING_BYTES: usize = 14;
/// How many resources are described before other tasks of the thread run.
const RESOURCES_AT_ONCE: usize = 16;

pub(crate) fn handle(context: &Context, call: Call, request: DescribeConfigsRequest) -> Reply {
    Reply::Later(Box::pin(answer(context.clone(), call, request)))
}

async fn answer(
    context: Context,
    call: Call,
    mut request: DescribeConfigsRequest,
) -> Result<Frame, EncodeError> {
    // A resource that is listed several times is described once, because a description is far longer than its
    // request.
    let mut named = HashSet::new();
    request.resources.retain(|it| named.insert((it.resource_type, it.resource_name.clone())));
    drop(named);
    let topics = request.resources.iter().filter(|it| it.resource_type == TOPIC);
    context.look_for_topics(topics.map(|it| &it.resource_name)).await;
    let mut bytes = 0;
    loop {
        let mut space = ResponseMemory::wait(context.broker(), &context.memory, bytes).await;
        match build(&context, call, &request, &mut space).await? {
            Ok(frame) => return Ok(space.attach(frame)),
            // The response holds nothing while it waits for more, and then begins again.
            Err(expected) => bytes = expected.max(2 * bytes),
        }
    }
}

/// Encodes each result at once, because its structs take several times as much memory as its bytes. If `space` cannot grow, the
/// inner error has the expected size of the response.
async fn build(
    context: &Context,
    call: Call,
    request: &DescribeConfigsRequest,
    space: &mut ResponseMemory,
) -> Result<Result<Frame, usize>, EncodeError> {
    let flexible = call.version >= DescribeConfigsResponse::FLEXIBLE_FROM;
    let version = Version { number: call.version, flexible };
    let mut body = Encoder::new();
    if flexible {
        body.put_unsigned_varint(request.resources.len() as u32 + 1);
    } else {
        (request.resources.len() as i32).write(&mut body, version)?;
    }
    for (number, resource) in (1..).zip(&request.resources) {
        let mut result = DescribeConfigsResult {
            resource_type: resource.resource_type,
            resource_name: resource.resource_name.clone(),
            ..DescribeConfigsResult::default()
        };
        let found = if body.len() < RESPONSE_BYTES_MAX {
            look_up(context, call, request, resource)
        } else {
            Err((ErrorCode::POLICY_VIOLATION, "the response is full: request fewer resources".into()))
        };
        match found {
            Ok(configs) => result.configs = configs,
            Err((code, why)) => (result.error_code, result.error_message) = (code, Some(why.into())),
        }
        result.write(&mut body, version)?;
        let bytes = body.len() + ENCLOSING_BYTES;
        if !space.try_grow(&context.memory, bytes) {
            return Ok(Err(bytes.div_ceil(number) * request.resources.len()));
        }
        if number % RESOURCES_AT_ONCE == 0 {
            yield_now().await;
        }
    }
    Ok(Ok(enclose(call, flexible, body)))
}

/// Adds the rest of the frame to the encoded array of results.
fn enclose(call: Call, flexible: bool, mut body: Encoder) -> Frame {
    if flexible {
        // The response has no tagged fields.
        body.put_unsigned_varint(0);
    }
    // Neither has the header, and the throttle time behind it is 0.
    let zeros = usize::from(flexible) + 4;
    let mut head = BytesMut::new();
    head.put_u32((4 + zeros + body.len()) as u32);
    head.put_i32(call.correlation_id);
    head.put_bytes(0, zeros);
    let mut frame = vec![Part::Bytes(head.freeze())];
    for piece in body.finish() {
        if let Piece::Bytes(bytes) = piece {
            frame.push(Part::Bytes(bytes));
        }
    }
    frame
}

fn look_up(
    context: &Context,
    call: Call,
    request: &DescribeConfigsRequest,
    resource: &DescribeConfigsResource,
) -> Result<Vec<DescribeConfigsResourceResult>, Refusal> {
    let broker = context.broker();
    let keys: Option<HashSet<&str>> = resource
        .configuration_keys
        .as_ref()
        .filter(|keys| !keys.is_empty())
        .map(|keys| keys.iter().map(|key| &**key).collect());
    let wanted = |name: &str| keys.as_ref().is_none_or(|keys| keys.contains(name));
    let entries = |settings: &mut dyn Iterator<Item = Described>| {
        let settings = settings.filter(|setting| wanted(setting.name));
        settings.map(|setting| entry(call, request, setting)).collect()
    };
    let settings = broker.settings();
    let kind = resource.resource_type;
    let name = &resource.resource_name;
    // Consumers must be able to find the view of an ordered topic.
    let asks_for_view = kind == TOPIC && keys.as_ref().is_some_and(|keys| keys.iter().eq(&[ORDER_VIEW]));
    let operation =
        if asks_for_view && context.allows_silently(Operation::Describe, ResourceKind::Topic, name) {
            Operation::Describe
        } else {
            Operation::DescribeConfigs
        };
    Ok(match ConfigResource::of(context, operation, kind, name)? {
        ConfigResource::Topic(name) => {
            let topics = broker.topics();
            let Some(topic) = topics.named(name) else {
                return Err(match ottla_engine::validate(name) {
                    Ok(()) => (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, "there is no such topic".into()),
                    Err(_) => (ErrorCode::INVALID_TOPIC_EXCEPTION, "no topic can have this name".into()),
                });
            };
            let is_named = |name: &str| keys.is_some() && wanted(name);
            entries(&mut describe_topic_with(&topic.given, &settings, &is_named))
        }
        ConfigResource::Broker(Brokers::This) => {
            let mut all: Vec<_> = describe_broker(&settings).chain(describe_location(context)).collect();
            all.extend(describe_certificates(context));
            all.sort_by_key(|setting| setting.name);
            entries(&mut all.into_iter())
        }
        ConfigResource::Broker(Brokers::All) => entries(&mut describe_all_brokers(&settings)),
        ConfigResource::Group(id) => {
            entries(&mut describe_group(&broker.live_settings().group_settings(id), &settings))
        }
        ConfigResource::ClientMetrics(name) => {
            entries(&mut describe_client_metrics(&broker.live_settings().client_metrics(name)))
        }
        ConfigResource::LogLevels => {
            let levels = broker.log_levels().map(|log| log.levels()).unwrap_or_default();
            let levels = levels.into_iter().filter(|(logger, _)| wanted(logger));
            levels.map(|(logger, level)| log_level(logger, level)).collect()
        }
    })
}

/// The broker's id, addresses and directory under Kafka's names. Like Metadata, this only shows the listener that the
/// client uses.
fn describe_location(context: &Context) -> [Described; 4] {
    let listener = |host: &str, port: i32| {
        let name = context.session.listener_name();
        Some(if host.contains(':') {
            format!("{name}://[{host}]:{port}")
        } else {
            format!("{name}://{host}:{port}")
        })
    };
    let (host, port) = context.advertised();
    let local = listener(&context.local.ip().to_canonical().to_string(), context.local.port().into());
    let dir = context.broker().env().data_dir().map(|dir| dir.display().to_string());
    let rows = [
        (
            "advertised.listeners",
            Kind::List,
            listener(&host, port),
            "The address that this listener advertises.",
        ),
        ("broker.id", Kind::Int, Some(context.identity.node_id.to_string()), "The same as `node.id`."),
        ("listeners", Kind::List, local, "The address at which the broker accepted this connection."),
        ("log.dirs", Kind::List, dir, "The data directory."),
    ];
    rows.map(|(name, kind, value, documentation)| read_only(name, kind, value, documentation))
}

/// When the certificates of all listeners expire. `ottla doctor` reads this, because it may use a listener without TLS.
fn describe_certificates(context: &Context) -> Option<Described> {
    let all = context.broker().metrics().listener_certificates();
    let all = Vec::from_iter(all.iter().map(|it| format!("{}:{}", it.listener, it.expiry_seconds)));
    let documentation = "Each listener with TLS, and when its certificate expires, in seconds since 1970.";
    (!all.is_empty())
        .then(|| read_only("ssl.certificate.expiries", Kind::List, Some(all.join(",")), documentation))
}

fn read_only(
    name: &'static str,
    kind: Kind,
    value: Option<String>,
    documentation: &'static str,
) -> Described {
    let source = Source::StaticBrokerConfig;
    let synonyms = vec![Synonym { name, value: value.clone(), source }];
    Described {
        name,
        value,
        source,
        read_only: true,
        sensitive: false,
        kind,
        documentation: documentation.into(),
        synonyms,
    }
}

/// A logger as a setting. Kafka has no level at which nothing is logged.
fn log_level(logger: String, level: Option<LogLevel>) -> DescribeConfigsResourceResult {
    const DYNAMIC_BROKER_LOGGER_CONFIG: i8 = 6;
    let level = match level {
        None | Some(LogLevel::Error) => "ERROR",
        Some(LogLevel::Warn) => "WARN",
        Some(LogLevel::Info) => "INFO",
        Some(LogLevel::Debug) => "DEBUG",
        Some(LogLevel::Trace) => "TRACE",
    };
    DescribeConfigsResourceResult {
        name: logger.into(),
        value: Some(level.into()),
        config_source: DYNAMIC_BROKER_LOGGER_CONFIG,
        ..DescribeConfigsResourceResult::default()
    }
}

fn entry(call: Call, request: &DescribeConfigsRequest, setting: Described) -> DescribeConfigsResourceResult {
    let synonyms = setting.synonyms.into_iter().map(|synonym| DescribeConfigsSynonym {
        name: synonym.name.into(),
        value: synonym.value.map(Str::from),
        source: source_id(synonym.source),
        ..DescribeConfigsSynonym::default()
    });
    DescribeConfigsResourceResult {
        name: setting.name.into(),
        value: setting.value.map(Str::from),
        read_only: setting.read_only,
        // Later versions use the source instead.
        is_default: call.version == 0 && setting.source == Source::DefaultConfig,
        config_source: source_id(setting.source),
        is_sensitive: setting.sensitive,
        synonyms: if request.include_synonyms { synonyms.collect() } else { Vec::new() },
        config_type: kind_id(setting.kind),
        documentation: request.include_documentation.then(|| Str::from(&*setting.documentation)),
        ..DescribeConfigsResourceResult::default()
    }
}

/// Kafka's number for the source of a value.
pub(crate) fn source_id(source: Source) -> i8 {
    match source {
        Source::DynamicTopicConfig => 1,
        Source::DynamicBrokerConfig => 2,
        Source::DynamicDefaultBrokerConfig => 3,
        Source::StaticBrokerConfig => 4,
        Source::DefaultConfig => 5,
        Source::ClientMetricsConfig => 7,
        Source::GroupConfig => 8,
    }
}

/// Kafka's number for the type of a setting.
fn kind_id(kind: Kind) -> i8 {
    match kind {
        Kind::Boolean => 1,
        Kind::String => 2,
        Kind::Int => 3,
        Kind::Short => 4,
        Kind::Long | Kind::Size => 5,
        Kind::Double => 6,
        Kind::List => 7,
        Kind::Class => 8,
        Kind::Password => 9,
    }
}
