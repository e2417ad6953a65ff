//! Tells a person in a browser why a request failed, and what to do. Programs get JSON instead.

use hyper::{
    StatusCode,
    header::{CONTENT_SECURITY_POLICY, HeaderValue},
    http::request::Parts,
};
use ottla_engine::settings::variables;

use crate::{
    guard::{Refusal, header, host_name, names_browser},
    reply::{Error, Reply},
};

/// The style is inline, because the broker would refuse the request for a file too.
const POLICY: &str = "default-src 'none'; style-src 'unsafe-inline'; frame-ancestors 'none'";
const HEAD: &str = r#"<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<style>
:root { color-scheme: light dark; font: 16px/1.5 system-ui, sans-serif }
body { max-width: 42rem; margin: 3rem auto; padding: 0 1rem; overflow-wrap: anywhere }
h1 { font-size: 1.5rem }
h2 { font-size: 1.1rem; margin-top: 2rem }
code { background: #8883; border-radius: 4px; padding: 2px 4px; font-size: 0.9rem }
</style>"#;

/// Whether a browser would show the response as a page. `Accept` alone proves nothing: by default, Java asks for HTML too.
pub(crate) fn is_wanted(request: &Parts) -> bool {
    names_browser(&request.headers)
        && header(&request.headers, "accept").is_some_and(|it| it.starts_with("text/html"))
}

pub(crate) fn of_refusal(refusal: Refusal) -> Reply {
    let reply = match &refusal {
        Refusal::UnknownHost(host) => unknown_host(&host_name(host).unwrap_or_default()),
        Refusal::OtherOrigin => page(
            "Another site sent you here",
            "<p>Pages of other sites may not use this broker. If you trust the address, copy it into a new tab.</p>",
        ),
        Refusal::NeedsTls(setting) => needs_tls(setting),
        Refusal::NeedsOnlyTls(_) => {
            page("This address needs https", "<p>Begin the address with <code>https://</code>.</p>")
        }
        Refusal::ExposesPassword(setting) => {
            let body = format!(
                "<p>This broker asks for a password, so begin the address with <code>https://</code>.</p>\
                 <p>If the broker has no certificate, you can allow passwords in clear text, and restart it:</p>{}",
                ways_to_set(setting, "password")
            );
            page("This address needs https", &body)
        }
    };
    reply.with_status(Error::from(refusal).status)
}

pub(crate) fn of_error(Error { status, message, .. }: Error) -> Reply {
    let (title, advice) = match status {
        StatusCode::UNAUTHORIZED => {
            ("You need to sign in", "Reload this page, or sign in to the console again.")
        }
        StatusCode::FORBIDDEN => ("You lack a permission", "Ask the broker's operator for it."),
        _ if status.is_server_error() => ("The broker cannot answer now", "Reload this page in a moment."),
        _ => ("The request failed", "Check the address."),
    };
    page(title, &format!("<p>Ottla says: {}</p><p>{advice}</p>", escaped(&message))).with_status(status)
}

fn unknown_host(name: &str) -> Reply {
    let body = format!(
        "<p>Ottla answers only to names that it knows, so that other sites cannot reach it through your browser.</p>\
         <p>Use <code>localhost</code> or the broker's IP address. If the name <code>{}</code> is yours, you can also add it \
         to the list in <code>http.hosts</code>, and restart the broker:</p>{}",
        escaped(name),
        ways_to_set("http.hosts", name)
    );
    page("The broker does not know this name", &body)
}

fn needs_tls(setting: &str) -> Reply {
    let body = format!(
        "<p>Ottla is running. Your browser is on another machine, behind a proxy, or outside the broker's container.</p>\
         <h2>On your own computer</h2>\
         <p>Start the broker again with this setting:</p>{}\
         <p>Unless a listener requires a login, everyone who can reach this port then has access. \
         So publish a container's port only on <code>127.0.0.1</code>.</p>\
         <h2>On a shared network</h2>\
         <p>If the broker has a certificate, begin the address with <code>https://</code>, and sign in. \
         <code>ottla init --secure HOST</code> creates a certificate and a user. \
         Behind a proxy that provides https, set <code>{setting}=password</code>.</p>",
        ways_to_set(setting, "none")
    );
    page("This address needs https and a user", &body)
}

fn ways_to_set(setting: &str, value: &str) -> String {
    let variable = variables::name_for(setting);
    // People paste these lines into a shell, and a link can choose the value.
    let is_plain =
        !value.is_empty() && value.chars().all(|it| it.is_ascii_alphanumeric() || "-._".contains(it));
    let value = if is_plain { value } else { "NAME" };
    format!(
        "<ul><li>Docker: <code>-e {variable}={value}</code>\
         <li>Compose, below <code>environment</code>: <code>{variable}: {value}</code>\
         <li>Without a container: <code>--set {setting}={value}</code></ul>"
    )
}

fn page(title: &str, body: &str) -> Reply {
    Reply::text(
        "text/html; charset=utf-8",
        format!("{HEAD}\n<title>{title} · Ottla</title>\n<h1>{title}</h1>\n{body}\n"),
    )
    .with_header(CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY))
}

/// For text between tags.
fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;")
}
