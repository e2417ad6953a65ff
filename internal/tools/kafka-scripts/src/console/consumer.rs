//! `kafka-console-consumer`.

use ottla_cli::consume::{
    self,
    template::{Part, Template},
};
use ottla_cli_shared::{
    context::{Context, TIMEOUT},
    failure::{Exit, Failure},
    terminal,
};

use super::{line_format::LineFormat, set_client_defaults};
use crate::{
    args::{Args, ottla_flags, parsed},
    connection::{TIMEOUT_MS, set_default},
    error::{Exception, Result, ScriptError, usage},
    script::Script,
};

pub const SCRIPT: Script = Script {
    name: "kafka-console-consumer",
    class: "ConsoleConsumer",
    flags: "--topic= --include= --whitelist= --group= --partition= --offset= --from-beginning --max-messages= \
        --timeout-ms= --isolation-level= --property= --formatter-property= --formatter-config= --formatter= \
        --key-deserializer= --value-deserializer= --skip-message-on-error --new-consumer",
    error_prefix: None,
    run: |args, context| Box::pin(run(args, context)),
};

/// `--timeout-ms` also limits the wait for a broker, but joining a group needs some seconds.
const TIMEOUT_MS_MIN: u64 = 10_000;

async fn run(args: &Args, context: &mut Context) -> Result {
    let count_max = limit(args, "max-messages")?;
    let idle_ms = limit(args, "timeout-ms")?;
    let mut format = LineFormat::new(args)?;
    let mut words = vec![
        "--quiet".to_owned(),
        format!("--from={}", start(args, context)?),
        format!("--null={}", format.text("null.literal").as_deref().unwrap_or("null")),
        format!("--key-as={}", encoding("key", &mut format, args)?),
        format!("--value-as={}", encoding("value", &mut format, args)?),
    ];
    words.extend(count_max.map(|it| format!("--count={it}")));
    words.extend(idle_ms.map(|it| format!("--idle={it}ms")));
    words.extend(source(args, context)?);
    let mut flags: consume::Flags = ottla_flags(&words)?;
    flags.format = Some(template(&mut format, args)?);
    flags.outlasts_outages = true;
    flags.commits_unread = true;
    flags.stops_at_transactions = true;
    format.warn_of_unused();
    if let Some(idle_ms) = idle_ms.filter(|_| context.property(TIMEOUT) == Some(TIMEOUT_MS)) {
        context
            .set_properties([(TIMEOUT.into(), idle_ms.clamp(TIMEOUT_MS_MIN, i32::MAX as u64).to_string())]);
    }
    context.set_properties(args.value("isolation-level").map(|it| ("isolation.level".into(), it.into())));
    set_default(context, "isolation.level", "read_uncommitted");
    set_client_defaults(context, "console-consumer");

    let printed = consume::print_topics(&flags, context).await?;
    if printed.is_interrupted {
        context.fail(Failure::new(Exit::Interrupted, ""));
    } else if let Some(idle_ms) = idle_ms
        && printed.is_idle
    {
        Exception::from(Failure::new(Exit::Unreachable, format!("no record arrived for {idle_ms} ms")))
            .report(None);
    }
    terminal::note(&format!("Processed a total of {} messages", printed.count));
    Ok(())
}

/// A negative number means no limit.
fn limit(args: &Args, flag: &str) -> Result<Option<u64>> {
    Ok(args.number::<i64>(flag)?.and_then(|it| it.try_into().ok()))
}

/// The last arguments of `ottla consume`, which select the group, the partition and the topics.
fn source(args: &Args, context: &Context) -> Result<Vec<String>> {
    args.refuse_with("partition", "group include whitelist")?;
    let mut words = Vec::from_iter(args.values("partition").iter().map(|it| format!("--partition={it}")));
    let group = args.value("group").or(context.property("group.id")).filter(|_| !args.has("partition"));
    words.extend(group.map(|it| format!("--group={it}")));
    match args.one_of("topic include whitelist")? {
        "topic" => words.extend(["--", args.required("topic")?].map(String::from)),
        flag => words.push(format!("--include={}", args.required(flag)?)),
    }
    Ok(words)
}

fn start(args: &Args, context: &Context) -> Result<String> {
    let Some(offset) = args.value("offset").map(str::to_lowercase) else {
        let resets_to_earliest =
            !args.has("partition") && context.property("auto.offset.reset") == Some("earliest");
        return Ok(
            if args.has("from-beginning") || resets_to_earliest { "earliest" } else { "latest" }.into()
        );
    };
    args.required("partition")?;
    args.refuse_with("offset", "from-beginning")?;
    if offset != "earliest" && offset != "latest" {
        parsed::<u64>("offset", &offset)?;
    }
    Ok(offset)
}

/// The type of `--key-as` or `--value-as` that does the work of a deserializer.
fn encoding(part: &str, format: &mut LineFormat, args: &Args) -> Result<&'static str> {
    let property = format.text(&format!("{part}.deserializer"));
    let Some(class) = property.as_deref().or(args.value(&format!("{part}-deserializer"))) else {
        return Ok("raw");
    };
    match class
        .strip_prefix("org.apache.kafka.common.serialization.")
        .and_then(|it| it.strip_suffix("Deserializer"))
    {
        Some("String" | "UUID" | "ByteArray") => Ok("raw"),
        Some("Short" | "Integer" | "Long") => Ok("int"),
        Some("Float" | "Double") => Ok("float"),
        _ => Err(needs_java(class, &format!("--{part}-as"))),
    }
}

fn template(format: &mut LineFormat, args: &Args) -> Result<Template> {
    match args.value("formatter") {
        Some(class) if class.ends_with(".NoOpMessageFormatter") => return Ok(Template(Vec::new())),
        Some(class) if !class.ends_with(".DefaultMessageFormatter") => {
            return Err(needs_java(class, "--format"));
        }
        _ => {}
    }
    let columns = [
        ("print.timestamp", vec![Part::ConsoleTimestamp]),
        ("print.partition", vec![Part::Text("Partition:".into()), Part::Partition]),
        ("print.offset", vec![Part::Text("Offset:".into()), Part::Offset]),
        ("print.headers", vec![Part::ConsoleHeaders(format.separator("headers.separator", ","))]),
        ("print.key", vec![Part::Key]),
        ("print.value", vec![Part::Value]),
    ];
    let shown = columns.into_iter().filter(|(name, _)| format.switch(name, *name == "print.value"));
    let shown = Vec::from_iter(shown.map(|(_, parts)| parts));
    let mut parts = shown.join(&Part::Text(format.separator("key.separator", "\t")));
    parts.extend((!shown.is_empty()).then_some(Part::Text(format.separator("line.separator", "\n"))));
    Ok(Template(parts))
}

fn needs_java(class: &str, replacement: &str) -> ScriptError {
    usage(format!("This image has no Java, and cannot run {class}. See {replacement} of ottla consume"))
}
