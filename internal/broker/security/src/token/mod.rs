//! The check of one token, a JSON Web Token (RFC 7519), as Kafka does it.
//!
//! The caller supplies the time and the [`Keys`] of the identity provider. `ottla-server` downloads those.

#[cfg(any(test, feature = "test-issuer"))]
mod issuer;
mod keys;

use std::time::Duration;

use jsonwebtoken::{Validation, decode, decode_header};
use serde_json::{Map, Value};
use thiserror::Error;

#[cfg(any(test, feature = "test-issuer"))]
pub use self::issuer::Issuer;
pub use self::keys::Keys;
use crate::{SECURITY_TEXT_MAX, is_certificate_subject};

/// The maximum length of a token in bytes.
const TOKEN_BYTES_MAX: usize = 64 << 10;

/// The value of [`Rules::issuer`] that accepts every token.
pub const ANY_ISSUER: &str = "*";

/// A user whose token was valid.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct TokenUser {
    pub name: String,
    /// How long the token is valid.
    pub expires_in: Duration,
}

/// The claims that a token must have.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Rules {
    /// The recipients that a token may name. Without any, a token must name none.
    pub audiences: Vec<String>,
    /// The issuer that a token must name, or [`ANY_ISSUER`]. Without it, a token must name none.
    pub issuer: Option<String>,
    /// The claim that holds the name of the user.
    pub user_claim: String,
    /// The user's name is this text and the claim.
    pub user_prefix: Option<String>,
    /// Whether certificates name users of this broker too.
    pub has_certificates: bool,
    /// How far the clock of the issuer may be off.
    pub clock_skew: Duration,
}

/// Why a token is refused. The messages contain nothing of the token.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
pub enum Refusal {
    #[error(
        "it is not a signed JSON Web Token of at most {TOKEN_BYTES_MAX} bytes with a supported algorithm"
    )]
    Malformed,
    #[error("no key has its key id")]
    UnknownKey,
    #[error("no key fits its signature")]
    Signature,
    #[error("its claim {0} is missing or invalid")]
    Claim(&'static str),
    #[error("it has expired")]
    Expired,
    #[error("it is not valid yet")]
    Early,
    #[error("it is for others: see sasl.oauthbearer.expected.audience")]
    Audience,
    #[error("it is from another issuer than sasl.oauthbearer.expected.issuer")]
    Issuer,
    #[error("its name is the subject of a certificate: see sasl.oauthbearer.user.prefix")]
    Subject,
}

/// The user of a token. `now_ms` is the time since the Unix epoch.
///
/// # Errors
/// [`Refusal`] if the token is invalid at this time.
pub fn check(token: &str, keys: &Keys, rules: &Rules, now_ms: i64) -> Result<TokenUser, Refusal> {
    let claims = verify(token, keys)?;
    let expires_in = lifetime(&claims, rules.clock_skew, now_ms)?;
    check_audience(&claims, &rules.audiences)?;
    let expected = rules.issuer.as_deref();
    if expected != Some(ANY_ISSUER) && claims.get("iss").map(Value::as_str) != expected.map(Some) {
        return Err(Refusal::Issuer);
    }
    let name = claims.get(&rules.user_claim).and_then(Value::as_str).map(str::trim);
    let name = name.filter(|name| {
        !name.is_empty() && name.len() <= SECURITY_TEXT_MAX && !name.chars().any(char::is_control)
    });
    let name = name.ok_or(Refusal::Claim("with the name of the user"))?;
    if rules.user_prefix.is_none() && rules.has_certificates && is_certificate_subject(name) {
        return Err(Refusal::Subject);
    }
    Ok(TokenUser { name: [rules.user_prefix.as_deref().unwrap_or_default(), name].concat(), expires_in })
}

/// Checks the signature, and returns the claims.
fn verify(token: &str, keys: &Keys) -> Result<Map<String, Value>, Refusal> {
    // The header is parsed before the signature is checked.
    const HEADER_BYTES_MAX: usize = 8 << 10;
    if token.len() > TOKEN_BYTES_MAX || token.find('.').is_none_or(|len| len > HEADER_BYTES_MAX) {
        return Err(Refusal::Malformed);
    }
    let header = decode_header(token).map_err(|_| Refusal::Malformed)?;
    // `Keys` has no key for a symmetric algorithm, so a token with one is refused.
    let mut fitting = keys.fitting(header.kid.as_deref(), header.alg).peekable();
    if fitting.peek().is_none() {
        let is_unknown = header.kid.as_deref().is_some_and(|id| !keys.has_id(id));
        return Err(if is_unknown { Refusal::UnknownKey } else { Refusal::Signature });
    }
    let mut validation = Validation::new(header.alg);
    // These would read the clock of the machine. This module checks all claims itself.
    validation.validate_exp = false;
    validation.validate_nbf = false;
    validation.validate_aud = false;
    validation.required_spec_claims.clear();
    fitting.find_map(|key| Some(decode(token, key, &validation).ok()?.claims)).ok_or(Refusal::Signature)
}

/// How long the token is still valid.
fn lifetime(claims: &Map<String, Value>, skew: Duration, now_ms: i64) -> Result<Duration, Refusal> {
    let expires = seconds(claims, "exp")?.ok_or(Refusal::Claim("exp"))?;
    let issued = seconds(claims, "iat")?.ok_or(Refusal::Claim("iat"))?;
    let now = now_ms as f64 / 1000.0;
    let skew = skew.as_secs_f64();
    if expires < issued {
        return Err(Refusal::Claim("exp"));
    }
    if seconds(claims, "nbf")?.is_some_and(|begins| now + skew < begins) {
        return Err(Refusal::Early);
    }
    let left = expires + skew - now;
    if left <= 0.0 {
        return Err(Refusal::Expired);
    }
    Ok(Duration::try_from_secs_f64(left).unwrap_or(Duration::MAX))
}

/// A time in seconds since the Unix epoch.
fn seconds(claims: &Map<String, Value>, name: &'static str) -> Result<Option<f64>, Refusal> {
    let Some(value) = claims.get(name) else { return Ok(None) };
    let time = value.as_f64().filter(|time| time.is_finite() && *time >= 0.0);
    time.map(Some).ok_or(Refusal::Claim(name))
}

fn check_audience(claims: &Map<String, Value>, expected: &[String]) -> Result<(), Refusal> {
    let is_expected = |name: &Value| name.as_str().is_some_and(|name| expected.iter().any(|it| it == name));
    let fits = match claims.get("aud") {
        None => expected.is_empty(),
        Some(Value::Array(names)) => names.iter().any(is_expected),
        Some(name) => is_expected(name),
    };
    if fits { Ok(()) } else { Err(Refusal::Audience) }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The time of all checks, in seconds.
    const NOW: i64 = 1_700_000_000;

    fn rules() -> Rules {
        Rules { user_claim: "sub".into(), clock_skew: Duration::from_secs(30), ..Rules::default() }
    }

    fn claims() -> Value {
        json!({"sub": " alice ", "iat": NOW - 40, "exp": NOW + 60, "scope": "a b"})
    }

    /// Checks a token whose claims differ from the valid ones. `null` removes a claim.
    fn changed(rules: &Rules, changes: &Value) -> Result<TokenUser, Refusal> {
        let issuer = Issuer::new("k1");
        let mut claims = claims();
        for (name, value) in changes.as_object().unwrap() {
            match value {
                Value::Null => drop(claims.as_object_mut().unwrap().remove(name)),
                value => claims[name] = value.clone(),
            }
        }
        let keys = Keys::parse(issuer.document().as_bytes()).unwrap();
        check(&issuer.token(&claims), &keys, rules, NOW * 1000)
    }

    #[test]
    fn a_valid_token_names_its_user() {
        let user = |name: &str, seconds| {
            Ok(TokenUser { name: name.into(), expires_in: Duration::from_secs(seconds) })
        };
        assert_eq!(changed(&rules(), &json!({})), user("alice", 90));
        assert_eq!(changed(&rules(), &json!({"exp": NOW as f64 + 60.5, "scope": ""})).unwrap().name, "alice");
        let other = Rules { user_claim: "email".into(), ..rules() };
        assert_eq!(changed(&other, &json!({"email": "a@b", "sub": null})), user("a@b", 90));
        let strict =
            Rules { audiences: vec!["x".into(), "kafka".into()], issuer: Some("me".into()), ..rules() };
        assert_eq!(changed(&strict, &json!({"aud": "kafka", "iss": "me"})), user("alice", 90));
        assert_eq!(changed(&strict, &json!({"aud": ["y", "kafka"], "iss": "me"})), user("alice", 90));
        let lenient = Rules { issuer: Some(ANY_ISSUER.into()), ..rules() };
        assert_eq!(changed(&lenient, &json!({"iss": "you"})), user("alice", 90));
    }

    #[test]
    fn each_wrong_claim_is_refused() {
        use Refusal::{Audience, Claim, Early, Expired, Issuer};
        for (changes, refusal) in [
            (json!({"exp": NOW - 30}), Expired),
            (json!({"exp": null}), Claim("exp")),
            (json!({"exp": "soon"}), Claim("exp")),
            (json!({"exp": -1}), Claim("exp")),
            (json!({"iat": null}), Claim("iat")),
            (json!({"iat": NOW + 61}), Claim("exp")),
            (json!({"nbf": NOW + 31}), Early),
            (json!({"nbf": "now"}), Claim("nbf")),
            (json!({"aud": "kafka"}), Audience),
            (json!({"aud": []}), Audience),
            (json!({"iss": "me"}), Issuer),
            (json!({"sub": null}), Claim("with the name of the user")),
            (json!({"sub": "  "}), Claim("with the name of the user")),
            (json!({"sub": 7}), Claim("with the name of the user")),
            (json!({"sub": "a\nb"}), Claim("with the name of the user")),
            (json!({"sub": "x".repeat(SECURITY_TEXT_MAX + 1)}), Claim("with the name of the user")),
        ] {
            assert_eq!(changed(&rules(), &changes), Err(refusal), "{changes}");
        }
        let strict = Rules { audiences: vec!["kafka".into()], issuer: Some("me".into()), ..rules() };
        for (changes, refusal) in [
            (json!({"iss": "me"}), Audience),
            (json!({"iss": "me", "aud": ["other", 1]}), Audience),
            (json!({"aud": "kafka"}), Issuer),
            (json!({"aud": "kafka", "iss": "you"}), Issuer),
            (json!({"aud": "kafka", "iss": ["me"]}), Issuer),
        ] {
            assert_eq!(changed(&strict, &changes), Err(refusal), "{changes}");
        }
    }

    #[test]
    fn a_token_does_not_name_the_owner_of_a_certificate() {
        let mixed = Rules { has_certificates: true, ..rules() };
        let device = json!({"sub": "CN=device-7,O=shop"});
        assert_eq!(changed(&mixed, &device), Err(Refusal::Subject));
        assert_eq!(changed(&mixed, &json!({"sub": "YWI="})).unwrap().name, "YWI=");
        for rules in [rules(), Rules { user_prefix: Some(String::new()), ..mixed }] {
            assert_eq!(changed(&rules, &device).unwrap().name, "CN=device-7,O=shop");
        }
    }

    #[test]
    fn only_the_issuer_can_sign() {
        let issuer = Issuer::new("k1");
        let other = Issuer::new("k2");
        let keys = Keys::parse(issuer.document().as_bytes()).unwrap();
        let check = |token: &str| check(token, &keys, &rules(), NOW * 1000).map(|user| user.name);
        let token = issuer.token(&claims());
        assert_eq!(check(&token), Ok("alice".into()));
        assert_eq!(check(&issuer.token_without_id(&claims())), Ok("alice".into()));
        assert_eq!(check(&other.token(&claims())), Err(Refusal::UnknownKey));
        assert_eq!(check(&other.token_without_id(&claims())), Err(Refusal::Signature));
        assert_eq!(check(&Issuer::new("k1").token(&claims())), Err(Refusal::Signature));

        let [header, payload, signature] = &token.split('.').collect::<Vec<_>>()[..] else {
            panic!("{token}")
        };
        let forged = issuer.token(&json!({"sub": "root"}));
        let forged = forged.split('.').nth(1).unwrap();
        assert_eq!(check(&format!("{header}.{forged}.{signature}")), Err(Refusal::Signature));
        assert_eq!(check(&format!("{header}.{payload}.")), Err(Refusal::Signature));
    }

    #[test]
    fn the_documented_algorithms_work() {
        for name in ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "EdDSA"] {
            let issuer = Issuer::with("k1", name.parse().unwrap());
            let keys = Keys::parse(issuer.document().as_bytes()).unwrap();
            let user = check(&issuer.token(&claims()), &keys, &rules(), NOW * 1000);
            assert_eq!(user.map(|user| user.name), Ok("alice".into()), "{name}");
        }
    }

    /// Java's `BigInteger` adds the zero, and so do the providers that encode its bytes.
    #[test]
    fn the_numbers_of_a_key_may_have_padding_and_leading_zeros() {
        use base64::{
            Engine,
            engine::general_purpose::{STANDARD, URL_SAFE, URL_SAFE_NO_PAD},
        };
        for (algorithm, names, zeros) in [("RS256", ["n", "e"], 1), ("ES256", ["x", "y"], 0)] {
            let issuer = Issuer::with("k1", algorithm.parse().unwrap());
            for encoding in [STANDARD, URL_SAFE, URL_SAFE_NO_PAD] {
                let mut document: Value = serde_json::from_str(&issuer.document()).unwrap();
                for name in names {
                    let number = &mut document["keys"][0][name];
                    let bytes = URL_SAFE_NO_PAD.decode(number.as_str().unwrap()).unwrap();
                    *number = encoding.encode([vec![0; zeros], bytes].concat()).into();
                }
                let keys = Keys::parse(document.to_string().as_bytes()).unwrap();
                let user = check(&issuer.token(&claims()), &keys, &rules(), NOW * 1000);
                assert_eq!(user.map(|user| user.name), Ok("alice".into()), "{document}");
            }
        }
    }

    /// A token cannot choose an algorithm for which anybody could sign.
    #[test]
    fn weak_algorithms_are_refused() {
        let issuer = Issuer::new("k1");
        let keys = Keys::parse(issuer.document().as_bytes()).unwrap();
        let check = |token: &str| check(token, &keys, &rules(), NOW * 1000);
        let payload = issuer.token(&claims()).split('.').nth(1).unwrap().to_owned();
        for algorithm in ["none", "None", "", "ES999"] {
            let header = issuer.part(&json!({"alg": algorithm, "kid": "k1"}));
            assert_eq!(check(&format!("{header}.{payload}.")), Err(Refusal::Malformed), "{algorithm}");
        }
        // The public key is known to all, so nobody may use it as a shared secret.
        for algorithm in ["HS256", "HS384", "HS512"] {
            let token = issuer.symmetric_token(&claims(), algorithm);
            assert_eq!(check(&token), Err(Refusal::Signature), "{algorithm}");
        }
        for text in ["", ".", "..", "a.b", "a.b.c", "a.b.c.d", &"x".repeat(TOKEN_BYTES_MAX + 1)] {
            assert_eq!(check(text), Err(Refusal::Malformed), "{text:.9}");
        }
    }
}
