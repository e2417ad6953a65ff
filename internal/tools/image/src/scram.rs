//! Parses the users of `kafka-storage.sh format --add-scram` and of `kafka-configs.sh --add-config`.
//!
//! Errors quote nothing from the text, because any part of it may be a password.

use base64::{Engine, engine::general_purpose::STANDARD};
use ottla_engine::{
    SECURITY_TEXT_MAX,
    rules::{
        Credential, ITERATIONS_DEFAULT, ITERATIONS_MAX, ITERATIONS_MIN, Mechanism, check_password, text_salt,
    },
    user_row,
};
use ottla_storage::{Random, UserRow};

const SYNTAX: &str = "write SCRAM-SHA-256=[name=NAME,password=PASSWORD], or the same with SCRAM-SHA-512";

/// Parses `MECHANISM=[KEY=VALUE,…],…`. `name` is the user of credentials that name none.
pub fn parse(text: &str, name: Option<&str>, random: &dyn Random) -> Result<Vec<UserRow>, String> {
    // Scripts that pass through several shells keep their quotes.
    let credentials = text.trim_matches(['\'', '"', ' ']).strip_suffix(']').ok_or(SYNTAX)?;
    credentials.split("],").map(|credential| parse_one(credential, name, random)).collect()
}

fn parse_one(text: &str, name: Option<&str>, random: &dyn Random) -> Result<UserRow, String> {
    let (mechanism, options) = text.split_once("=[").ok_or(SYNTAX)?;
    let mechanism = Mechanism::ALL.into_iter().find(|it| it.name() == mechanism.trim()).ok_or(SYNTAX)?;
    let decode = |value| STANDARD.decode(value).map_err(|_| "salt and saltedpassword must be in Base64");
    let mut name = name;
    let mut password = None;
    let mut salt = None;
    let mut salted = None;
    let mut iterations = ITERATIONS_DEFAULT;
    for option in options.split(',') {
        let (key, value) = option.split_once('=').ok_or(SYNTAX)?;
        let value = value.strip_prefix('"').and_then(|it| it.strip_suffix('"')).unwrap_or(value);
        match key.trim() {
            "name" => name = Some(value),
            "password" => password = Some(value),
            "salt" => salt = Some(decode(value)?),
            "saltedpassword" => salted = Some(decode(value)?),
            "iterations" => {
                let number = value.parse().ok().filter(|it| (ITERATIONS_MIN..=ITERATIONS_MAX).contains(it));
                iterations = number
                    .ok_or(format!("iterations must be between {ITERATIONS_MIN} and {ITERATIONS_MAX}"))?;
            }
            _ => return Err(SYNTAX.into()),
        }
    }
    let is_valid =
        |name: &&str| (1..=SECURITY_TEXT_MAX).contains(&name.len()) && !name.contains(char::is_control);
    let name = name.filter(is_valid).ok_or(SYNTAX)?;
    let credential = match (password, salted, salt) {
        (Some(password), None, salt) => {
            check_password(password).map_err(|why| format!("the password {why}"))?;
            let salt = salt.unwrap_or_else(|| text_salt(&[random.next_16(), random.next_16()].concat()));
            Credential::new(mechanism, password, salt, iterations)
        }
        (None, Some(salted), Some(salt)) => Credential::from_salted(mechanism, &salted, salt, iterations),
        _ => return Err("give either password, or salt and saltedpassword".into()),
    };
    Ok(user_row(name, &credential))
}
