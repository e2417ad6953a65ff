//! `kafka-console-producer`.

use ottla_cli::{
    escapes::Separator,
    produce::{self, ConsoleSyntax},
};
use ottla_cli_shared::context::Context;

use super::{line_format::LineFormat, set_client_defaults};
use crate::{
    args::{Args, ottla_flags},
    connection::set_default,
    error::{Result, usage},
    script::Script,
};

pub const SCRIPT: Script = Script {
    name: "kafka-console-producer",
    class: "ConsoleProducer",
    flags: "--topic= --partition= --property= --reader-property= --reader-config= --compression-codec? --sync \
        --request-required-acks= --batch-size= --max-partition-memory-bytes= --timeout= --request-timeout-ms= \
        --message-send-max-retries= --retry-backoff-ms= --metadata-expiry-ms= --max-block-ms= --max-memory-bytes= \
        --socket-buffer-size=",
    error_prefix: None,
    run: |args, context| Box::pin(run(args, context)),
};

async fn run(args: &Args, context: &mut Context) -> Result {
    let mut format = LineFormat::new(args)?;
    let mut words = vec!["--quiet".to_owned()];
    words.extend(args.value("partition").map(|it| format!("--partition={it}")));
    words.extend(format.text("null.marker").map(|it| format!("--null={it}")));
    words.extend(["--", args.required("topic")?].map(String::from));
    let mut flags: produce::Flags = ottla_flags(&words)?;
    flags.key_separator = format
        .switch("parse.key", false)
        .then_some(separator(&mut format, "key.separator", "\t"))
        .transpose()?;
    flags.header_separator = format
        .switch("parse.headers", false)
        .then_some(separator(&mut format, "headers.delimiter", "\t"))
        .transpose()?;
    flags.console = Some(Box::new(ConsoleSyntax {
        between_headers: separator(&mut format, "headers.separator", ",")?,
        after_header_name: separator(&mut format, "headers.key.separator", ":")?,
        allows_missing_parts: format.switch("ignore.error", false),
    }));
    format.warn_of_unused();
    context.set_properties(
        args.iter().filter_map(client_property).map(|(name, value)| (name.into(), value.into())),
    );
    set_client_defaults(context, "console-producer");
    allow_slow_requests(context);
    Ok(produce::run(flags, context).await?)
}

/// Like Java's producer, raises the default time limit of a record if one attempt may need longer.
fn allow_slow_requests(context: &mut Context) {
    let limit_ms = context.timeout().as_millis();
    let given = ["linger.ms", "request.timeout.ms"]
        .into_iter()
        .filter_map(|name| context.property(name)?.parse::<u32>().ok());
    let attempt_ms: u128 = given.map(u128::from).sum();
    if attempt_ms > limit_ms / 2 {
        set_default(
            context,
            "delivery.timeout.ms",
            &(limit_ms + attempt_ms).min(i32::MAX as u128).to_string(),
        );
    }
}

fn separator(format: &mut LineFormat, name: &str, default: &str) -> Result<Separator> {
    let bytes = format.separator(name, default);
    if bytes.is_empty() { Err(usage(format!("{name} cannot be empty"))) } else { Ok(Separator(bytes)) }
}

/// The client property that a flag sets.
fn client_property<'a>((flag, value): (&str, &'a str)) -> Option<(&'static str, &'a str)> {
    let name = match flag {
        "compression-codec" => {
            return Some(("compression.type", if value.is_empty() { "gzip" } else { value }));
        }
        "request-required-acks" => "acks",
        "batch-size" | "max-partition-memory-bytes" => "batch.size",
        "timeout" => "linger.ms",
        "request-timeout-ms" => "request.timeout.ms",
        "retry-backoff-ms" => "retry.backoff.ms",
        "metadata-expiry-ms" => "metadata.max.age.ms",
        "max-block-ms" => "max.block.ms",
        "max-memory-bytes" => "buffer.memory",
        _ => return None,
    };
    Some((name, value))
}
