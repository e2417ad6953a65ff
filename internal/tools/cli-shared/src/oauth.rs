//! Gets the tokens for OAUTHBEARER: from a file, or from an identity provider with client credentials (KIP-768).
//!
//! The properties are those of Java and librdkafka. Errors repeat no secret, no token and no provider's URL.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use ottla_client::config::{CallbackError, Sasl, Token, Unavailable};
use ottla_client::jaas::{self, JAAS};
use ottla_outbound::{HttpClient, read_file, trusted_certificates};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;

use crate::{
    client_properties::{ClientProperties, pair},
    failure::{Failure, Result},
    home,
};

const URL: &str = "sasl.oauthbearer.token.endpoint.url";
const ID: [&str; 2] = ["sasl.oauthbearer.client.id", "sasl.oauthbearer.client.credentials.client.id"];
const SECRET: [&str; 2] =
    ["sasl.oauthbearer.client.secret", "sasl.oauthbearer.client.credentials.client.secret"];
const SCOPE: &str = "sasl.oauthbearer.scope";
const EXTENSIONS: &str = "sasl.oauthbearer.extensions";
const ENCODE_LOGIN: &str = "sasl.oauthbearer.header.urlencode";
const RETRIEVER: &str = "sasl.oauthbearer.jwt.retriever.class";
const AUTHORITIES: &str = "https.ca.location";
/// Properties that select in other clients what this module does, each with the end of its value.
const SELECTORS: [(&str, &str); 7] = [
    ("sasl.oauthbearer.method", "oidc"),
    ("sasl.oauthbearer.grant.type", "client_credentials"),
    ("sasl.login.callback.handler.class", ".oauthbearerlogincallbackhandler"),
    ("sasl.oauthbearer.method", "default"),
    (RETRIEVER, ".clientcredentialsjwtretriever"),
    (RETRIEVER, ".defaultjwtretriever"),
    (RETRIEVER, ".filejwtretriever"),
];
/// Parts of the names of properties for checking a token. Commands leave that to the broker.
const OF_CHECKS: [&str; 5] = [".claim.name", ".clock.skew.", ".expected.", ".jwks.", ".jwt.validator."];
const TIMEOUT: Duration = Duration::from_secs(8);
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// The login, if the user has chosen OAUTHBEARER.
pub(crate) fn login(properties: &ClientProperties) -> Result<Option<Sasl>> {
    let word =
        |names: &[&str]| properties.any_property(names).unwrap_or_default().trim().to_ascii_uppercase();
    if word(&["sasl.mechanism", "sasl.mechanisms"]) != "OAUTHBEARER"
        || !word(&["security.protocol"]).starts_with("SASL")
    {
        return Ok(None);
    }
    let options = jaas::lenient_options(properties.property(JAAS).unwrap_or_default())
        .map(BTreeMap::from_iter)
        .ok_or_else(|| Failure::usage(format!("{JAAS} has a quote that is not closed")))?;
    let shared = Arc::new((Source::of(properties, &options)?, extensions(properties, &options)?));
    Ok(Some(Sasl::oauth_bearer(move || {
        let shared = shared.clone();
        async move {
            let (source, extensions) = &*shared;
            let token = source.token().await?;
            Ok(extensions.iter().fold(token, |token, (name, value)| token.extension(name, value)))
        }
    })))
}

/// Whether a property is for [`login`], so that the client does not get it.
pub(crate) fn handles(name: &str) -> bool {
    name == JAAS
        || ["sasl.oauthbearer.", "https.", "sasl.login.callback."].iter().any(|start| name.starts_with(start))
}

/// Refuses a property for [`login`] that asks for something else than it does.
pub(crate) fn check(name: &str, value: &str) -> Result {
    if !handles(name) || is_supported(name, value) {
        return Ok(());
    }
    Err(Failure::usage(format!("this value of {name} is not supported")).hint(format!(
        "Commands get tokens with a client id and a secret. For any other way, set {URL}=file:PATH."
    )))
}

fn is_supported(name: &str, value: &str) -> bool {
    [URL, SCOPE, EXTENSIONS, ENCODE_LOGIN, AUTHORITIES, JAAS]
        .iter()
        .chain(&ID)
        .chain(&SECRET)
        .any(|it| *it == name)
        || OF_CHECKS.iter().any(|part| name.contains(part))
        || SELECTORS.iter().any(|(it, end)| *it == name && value.trim().to_ascii_lowercase().ends_with(end))
}

enum Source {
    /// It is read for each login, because another program may renew it.
    File(PathBuf),
    Provider {
        client: HttpClient,
        url: String,
        login: String,
        form: String,
    },
}

impl Source {
    fn of(properties: &ClientProperties, options: &BTreeMap<String, String>) -> Result<Self> {
        let url = properties.property(URL).unwrap_or_default().trim();
        let option = |name: &str| options.get(name).map(String::as_str);
        let given = |names: &[&str], name: &str| {
            properties.any_property(names).or_else(|| option(name)).map(str::trim)
        };
        let roots = match url.split_once(':') {
            Some(("file", path)) => {
                return Ok(Self::File(home::expand(path.strip_prefix("//").unwrap_or(path))));
            }
            Some(("http", _)) => Vec::new(),
            Some(("https", _)) => {
                let file = given(&[AUTHORITIES], "ssl.truststore.location").filter(|it| *it != "probe");
                trusted_certificates(file.map(Path::new), option("ssl.truststore.password"))
                    .map_err(|error| Failure::usage(error.to_string()))?
            }
            _ => {
                return Err(Failure::usage(format!("OAUTHBEARER needs {URL}")).hint(
                    "Give the https: address of the identity provider, or file:PATH for a file with a token.",
                ));
            }
        };
        let (id, secret) = given(&ID, "clientId").zip(given(&SECRET, "clientSecret")).ok_or_else(|| {
            Failure::usage(format!("the identity provider needs {} and {}", ID[0], SECRET[0]))
        })?;
        let login = match properties
            .property(ENCODE_LOGIN)
            .is_some_and(|it| it.trim().eq_ignore_ascii_case("true"))
        {
            true => format!("{}:{}", encoded(id), encoded(secret)),
            false => format!("{id}:{secret}"),
        };
        let scope = given(&[SCOPE], "scope").map(|it| format!("&scope={}", encoded(it))).unwrap_or_default();
        let client = HttpClient::new(roots, TIMEOUT, RESPONSE_BYTES_MAX);
        Ok(Self::Provider {
            client,
            url: url.into(),
            login,
            form: format!("grant_type=client_credentials{scope}"),
        })
    }

    async fn token(&self) -> Result<Token, CallbackError> {
        match self {
            Self::File(path) => {
                let bytes = read_file(path)
                    .map_err(|error| format!("cannot read the token in {}: {error}", path.display()))?;
                Ok(Token::new(String::from_utf8_lossy(&bytes)))
            }
            Self::Provider { client, url, login, form } => {
                let failed = |error| {
                    Unavailable(format!("the request to the identity provider failed: {error}").into())
                };
                let response = client.post_form(url, login.as_bytes(), form).await.map_err(failed)?;
                issued(response.status, &response.body.map_err(failed)?).map_err(|why| {
                    match response.status {
                        408 | 429 | 500.. => Unavailable(why.into()).into(),
                        _ => why.into(),
                    }
                })
            }
        }
    }
}

/// The token in a provider's response.
fn issued(status: u16, body: &[u8]) -> Result<Token, String> {
    let body: Value = serde_json::from_slice(body).unwrap_or_default();
    let Some(token) = body["access_token"].as_str().filter(|_| (200..300).contains(&status)) else {
        // Only the code is shown, because a description may quote the request.
        let is_code =
            |it: &&str| it.len() <= 40 && it.bytes().all(|it| it.is_ascii_lowercase() || it == b'_');
        let code = body["error"].as_str().filter(is_code).unwrap_or("no access_token");
        return Err(format!("the identity provider answered with status {status}: {code}"));
    };
    let seconds = body["expires_in"].as_u64().or_else(|| body["expires_in"].as_str()?.parse().ok());
    Ok(Token::new(token).expires_in(Duration::from_secs(seconds.unwrap_or(0))))
}

fn extensions(
    properties: &ClientProperties,
    options: &BTreeMap<String, String>,
) -> Result<Vec<(String, String)>> {
    let of_java = options
        .iter()
        .filter_map(|(name, value)| Some((name.strip_prefix("extension_")?.to_owned(), value.clone())));
    let listed = properties
        .property(EXTENSIONS)
        .unwrap_or_default()
        .split(',')
        .map(str::trim)
        .filter(|it| !it.is_empty());
    let pair = |text| pair(text).map_err(|_| Failure::usage(format!("{EXTENSIONS} needs NAME=VALUE,...")));
    of_java.map(Ok).chain(listed.map(pair)).collect()
}

/// A value for a form.
fn encoded(text: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');
    utf8_percent_encode(text, ESCAPED).to_string()
}
