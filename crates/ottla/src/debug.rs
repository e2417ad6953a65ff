//! `ottla debug memory`: prints the memory report of a running broker, which it gets over HTTP.

use std::{
    collections::HashMap,
    error::Error,
    io::{self, Write},
    process::ExitCode,
    time::Duration,
};

use ottla_cli::{home, properties_file, terminal};
use ottla_outbound::{CertificateFault, HttpClient, trusted_certificates};
use ottla_server::{
    config::{self, Flags, Machine},
    http,
    listen::dialled,
};
use ottla_text::amounts;
use serde_json::Value;

use crate::{args::MemoryArgs, own_broker};

/// The longest wait for the report.
const TIMEOUT: Duration = Duration::from_secs(15);
const REPORT_BYTES_MAX: usize = 10 << 20;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// Runs the command.
pub fn memory(args: MemoryArgs) -> ExitCode {
    let printed = request(args).and_then(|report| match io::stdout().write_all(render(&report).as_bytes()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error.into()),
        _ => Ok(()),
    });
    let Err(error) = printed else { return ExitCode::SUCCESS };
    terminal::note(&format!("ottla: {error}"));
    ExitCode::FAILURE
}

fn request(args: MemoryArgs) -> Result<Value> {
    let given = client_properties(&args)?;
    let has_tls = given.get("security.protocol").is_some_and(|it| it.trim().to_uppercase().ends_with("SSL"));
    let url = url(args, if has_tls { "https" } else { "http" })?;
    let ca_file = given.get("ssl.ca.location").or(given.get("ssl.truststore.location")).map(home::expand);
    let ca_password = given.get("ssl.truststore.password").map(String::as_str);
    let roots = if url.to_lowercase().starts_with("https:") {
        trusted_certificates(ca_file.as_deref(), ca_password)?
    } else {
        Vec::new()
    };
    let login = given.get("sasl.username").zip(given.get("sasl.password"));
    let login = login.map(|(user, password)| format!("{user}:{password}").into_bytes());
    let client = HttpClient::new(roots, TIMEOUT, REPORT_BYTES_MAX);
    let report = format!("{}/api/v1/memory", url.trim_end_matches('/'));
    let response = client.get(&report, "*/*", login.as_deref()).map_err(|error| {
        let is_untrusted = error.certificate_fault() == Some(CertificateFault::UnknownIssuer);
        let hint = if is_untrusted { "; set ssl.ca.location" } else { "" };
        format!("cannot reach the broker at {url}: {error}{hint}")
    })?;
    let body: Value = serde_json::from_slice(&response.body?).unwrap_or_default();
    match (response.status, body["error"].as_str()) {
        (200, _) if body["uses"].is_array() => Ok(body),
        (401, Some(why)) => Err(format!("{why}: give sasl.username and sasl.password with -X or -F").into()),
        (_, Some(why)) => Err(why.into()),
        (status, None) => {
            Err(format!("{url} answers with status {status} and no report. Is it Ottla?").into())
        }
    }
}

fn url(MemoryArgs { url, config, set, .. }: MemoryArgs, scheme: &str) -> Result<String> {
    if let Some(url) = url {
        return Ok(if url.contains("://") { url } else { format!("{scheme}://{url}") });
    }
    let config = config::load(&Flags { config, set, ..Flags::default() }, &Machine)?;
    match http::addresses(&config)?.pop() {
        None => Err("the report needs HTTP, but http.listen is off".into()),
        Some(address) if address.port() == 0 => {
            Err("the broker selects its port when it starts: give its address with --url".into())
        }
        // This is the own machine, whose address the certificate rarely names.
        Some(address) => Ok(format!("http://{}", dialled(address))),
    }
}

fn client_properties(args: &MemoryArgs) -> Result<HashMap<String, String>> {
    let mut given = HashMap::new();
    if let Some(path) = &args.properties {
        given.extend(properties_file::read(path).map_err(|failure| failure.message)?);
    }
    for property in &args.property {
        let (name, value) = property.split_once('=').ok_or("-X needs NAME=VALUE")?;
        given.insert(name.into(), value.into());
    }
    let names_broker = args.url.is_some() || args.config.is_some() || !args.set.is_empty();
    if given.is_empty() && !names_broker {
        given.extend(own_broker::configured_login().into_iter().flatten());
    }
    Ok(given)
}

fn render(report: &Value) -> String {
    let list = |name: &str| report[name].as_array().map_or(&[][..], Vec::as_slice);
    let text = |value: &Value| terminal::escaped(value.as_str().unwrap_or("-")).into_owned();
    let [resident, unaccounted, budget] =
        ["resident", "unaccounted", "budget"].map(|name| size(&report[name]));
    let mut out =
        format!("Resident     {resident:>15}\nUnaccounted  {unaccounted:>15}\nBudget       {budget:>15}\n");
    for (title, in_budget) in [("In the budget", true), ("Outside it", false)] {
        out += &format!("\n{title:<16}{:>12}{:>12}\n", "size", "limit");
        for it in list("uses").iter().filter(|it| it["in_budget"] == in_budget) {
            out += &format!(
                "  {:<14}{:>12}{:>12}  {}\n",
                text(&it["name"]),
                size(&it["bytes"]),
                size(&it["limit"]),
                text(&it["doc"])
            );
        }
    }
    for (kind, fields) in [("connections", &["peer", "client_id"][..]), ("topics", &["name"])] {
        if !list(kind).is_empty() {
            out += &format!("\nThe {kind} that hold most\n");
        }
        for it in list(kind) {
            let names = Vec::from_iter(fields.iter().map(|field| text(&it[field])));
            out += &format!("{:>12}  {}\n", size(&it["bytes"]), names.join("  "));
        }
    }
    out
}

fn size(bytes: &Value) -> String {
    bytes.as_u64().map_or_else(|| "-".into(), amounts::size)
}
