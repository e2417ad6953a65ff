//! The cluster that a call names, and its login.

use std::{env, path::Path};

use ottla_cli_shared::{
    context::{Context, TIMEOUT},
    failure::Exit,
    text::{self, Fallback},
};
use ottla_client::jaas::{self, JAAS};

use crate::{
    args::{Args, ottla_flags},
    cluster,
    error::{Result, usage},
    script::Script,
};

/// The flags that every script accepts.
pub const FLAGS: &str = "--bootstrap-server= --broker-list= -b= --zookeeper= --command-config= --producer.config= \
    --consumer.config= --command-property= --producer-property= --consumer-property=";
const ADDRESSES: &str = "bootstrap-server broker-list b";
/// Init containers rely on the minute for which Kafka's scripts wait for a broker.
pub const TIMEOUT_MS: &str = "60000";

/// The same connection in the flags of `ottla`.
pub fn flags(script: &Script, args: &Args) -> Vec<String> {
    let mut flags = Vec::from_iter(args.value(ADDRESSES).map(|it| format!("--bootstrap={it}")));
    let file = args.value("command-config producer.config consumer.config");
    let file = file.or(args.value("config c").filter(|_| script.name == cluster::CLUSTER.name));
    flags.extend(file.map(|it| format!("--properties={it}")));
    flags.extend(
        args.values("command-property producer-property consumer-property")
            .iter()
            .map(|it| format!("-X{it}")),
    );
    flags
}

pub fn context(flags: &[String]) -> Result<Context> {
    let options = ottla_flags(flags)?;
    let mut context = Context::without_own_broker(&options)?;
    set_default(&mut context, TIMEOUT, TIMEOUT_MS);
    // In the broker's container, KAFKA_OPTS names the broker's file also for clients that need no login.
    let uses_sasl =
        context.property("security.protocol").is_some_and(|it| it.to_uppercase().contains("SASL"));
    if uses_sasl
        && context.property(JAAS).or(context.property("sasl.username")).is_none()
        && let Some(login) = login_of_jaas_file()?
    {
        set_default(&mut context, JAAS, &login);
    }
    // This comes last, so that the broker's own login does not replace the user's.
    Ok(context.or_own_broker(&options))
}

/// Sets a client property, unless the user has set it.
pub fn set_default(context: &mut Context, name: &str, value: &str) {
    if context.property(name).is_none() {
        context.set_properties([(name.into(), value.into())]);
    }
}

/// If the call names only ZooKeeper, checks that this container has a broker. ZooKeeper does not know Ottla's brokers, and
/// its host name says nothing about theirs.
pub fn replace_zookeeper(args: &Args, flags: &[String]) -> Result {
    let has_address = args.has(ADDRESSES) || env::var_os("OTTLA_BOOTSTRAP").is_some_and(|it| !it.is_empty());
    if has_address || !args.has("zookeeper authorizer-properties") {
        return Ok(());
    }
    // A starting broker may not have written its configuration yet, so each attempt reads it again.
    for timeout_ms in ["2000", "4000", "14000"] {
        let context = context(flags)?;
        let connected = ottla_cli::block_on(Box::pin(context.connect(&[], &[(TIMEOUT, timeout_ms)])))?;
        if !connected.is_err_and(|it| it.exit == Exit::Unreachable) {
            return Ok(());
        }
    }
    Err(usage(
        "Ottla does not use ZooKeeper, and no broker answers in this container. Write --bootstrap-server HOST:PORT \
         with the broker's address, or set OTTLA_BOOTSTRAP=HOST:PORT in this container",
    ))
}

/// The section KafkaClient of the file that KAFKA_OPTS names, as a value of `sasl.jaas.config`.
fn login_of_jaas_file() -> Result<Option<String>> {
    let java_options = env::var("KAFKA_OPTS").unwrap_or_default();
    let Some(path) = jaas::file_in(&java_options) else { return Ok(None) };
    let sections = jaas::sections(&text::read_file(Path::new(path), Fallback::Latin1)?)
        .map_err(|error| usage(format!("{path}: {error}")))?;
    let module = sections.iter().filter(|it| it.name == "KafkaClient").find_map(|it| it.modules.first());
    let module =
        module.ok_or_else(|| usage(format!("{path} has no section KafkaClient. Add one, or set {JAAS}")))?;
    let option = |(name, value): &(String, String)| {
        format!(" {name}=\"{}\"", value.replace('\\', r"\\").replace('"', "\\\""))
    };
    Ok(Some(format!("{} required{};", module.class, String::from_iter(module.options.iter().map(option)))))
}
