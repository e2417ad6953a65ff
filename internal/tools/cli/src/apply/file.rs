//! The set-up that a file describes, and the checks that need no cluster.

use std::{
    collections::{BTreeMap, BTreeSet},
    env,
    net::IpAddr,
    os::unix::ffi::OsStrExt,
    path::Path,
    str::FromStr,
};

use ottla_cli_shared::{acl_warnings::never_matches, units};
use ottla_client::admin::{Acl, QuotaEntity, QuotaName};

use super::{
    document::{Document, Field, Lines, Section, unknown_key},
    settings::{Wanted, is_of_brokers},
    sources::Sources,
};
use crate::{
    acl,
    failure::{Exit, Failure, Result},
    grant, home,
    lookup::ORDER_VIEW,
    password::{self, PasswordError},
    position::Position,
    queue::create::{LETTERS_TOPIC, Letters, OFFSET_RESET, is_of_group, start_of},
    quota,
    terminal::{self, note},
    text::{self, Fallback},
    user::warn_of_prefix,
};

/// A short section with arrays can stand for very many ACLs. An ACL counts once more for each [`ACL_NAME_BYTES`] of a long name.
const ACLS_MAX: usize = 200_000;
const ACL_NAME_BYTES: usize = 256;
const ACL_KEYS: &[&str] = &[
    "user",
    "principal",
    "topic",
    "group",
    "transactional-id",
    "cluster",
    "prefixed",
    "operation",
    "producer",
    "consumer",
    "deny",
    "host",
];

/// The contents of a file.
#[derive(Default)]
pub struct Setup {
    /// Includes the topics that only a queue names. Dead-letter topics are [added later](Self::add_letters).
    pub topics: BTreeMap<String, Topic>,
    pub queues: BTreeMap<String, Queue>,
    pub users: Vec<User>,
    /// Each with its line. `None` if the file does not mention ACLs.
    pub acls: Option<BTreeMap<Acl, usize>>,
    /// The keys are [`canonical`].
    pub quotas: BTreeMap<QuotaEntity, Quota>,
}

#[derive(Default)]
pub struct Topic {
    pub lines: Lines,
    pub partitions: Option<i32>,
    pub replicas: Option<i16>,
    pub settings: Wanted,
}

pub struct Queue {
    pub lines: Lines,
    pub topics: BTreeSet<String>,
    pub start: Position,
    pub settings: Wanted,
}

pub struct User {
    pub name: String,
    pub lines: Lines,
    /// Or the place and the reason why it is missing. A user who exists needs none.
    pub password: Result<String, String>,
}

pub struct Quota {
    pub entity: QuotaEntity,
    pub lines: Lines,
    pub values: BTreeMap<String, f64>,
}

/// Returns the set-up, and all mistakes in the files. An invalid password is none, unless `checks_passwords` is set.
pub fn read(sources: &Sources, checks_passwords: bool) -> Result<(Setup, Vec<Failure>)> {
    let mut document = Document::parse(sources, &["topics", "queues", "users", "acls", "quotas"])?;
    let mut setup = Setup::default();
    for section in document.named("topics") {
        setup.add_topic(&section, &mut document);
    }
    for section in document.named("queues") {
        setup.add_queue(&section, &mut document);
    }
    for section in document.named("users") {
        setup.add_user(&section, checks_passwords, &mut document);
    }
    let mut room = ACLS_MAX;
    setup.acls = document
        .listed("acls")
        .map(|all| all.iter().flat_map(|it| acls(it, &mut room, &mut document)).collect());
    for section in document.listed("quotas").unwrap_or_default() {
        setup.add_quota(&section, &mut document);
    }
    setup.check_topics(&mut document);
    Ok((setup, document.into_mistakes()))
}

/// Gives all spellings of an IP address the same name. Ottla stores one spelling, and Apache Kafka stores the given one.
pub fn canonical(entity: &QuotaEntity) -> QuotaEntity {
    let mut entity = entity.clone();
    if let Some(QuotaName::Named(name)) = entity.names.get_mut("ip")
        && let Ok(address) = name.parse::<IpAddr>()
    {
        *name = address.to_canonical().to_string();
    }
    entity
}

impl Setup {
    /// Gives a queue its dead-letter topic, which depends on the cluster.
    pub fn add_letters(&mut self, queue: &str, Letters { topic, lifted }: Letters) {
        let Some(queue) = self.queues.get_mut(queue) else { return };
        queue.settings.send_letters_to(&topic);
        let implied = || Topic { lines: queue.lines.clone(), ..Topic::default() };
        let wanted = &mut self.topics.entry(topic).or_insert_with(implied).settings;
        wanted.hold_dead_letters();
        for (name, value) in lifted {
            wanted.given.entry(name).or_insert(value);
        }
    }

    /// Finds conflicts between topics. The brokers cannot find them, because they check each new topic alone.
    fn check_topics(&self, document: &mut Document<'_>) {
        let mut implied = BTreeMap::new();
        for Queue { lines, settings, .. } in self.queues.values() {
            let letters = settings.of_new().remove(LETTERS_TOPIC).filter(|it| !self.topics.contains_key(it));
            implied.extend(letters.map(|it| (it, Topic { lines: lines.clone(), ..Topic::default() })));
        }
        let mut names = BTreeMap::new();
        let mut views = BTreeMap::new();
        for (name, topic) in self.topics.iter().chain(&implied) {
            let mut refuse = |topic: &Topic, message: String| {
                document.refuse(topic.lines.section, Failure::usage(message))
            };
            let view = topic.settings.given.get(ORDER_VIEW).filter(|it| !it.is_empty());
            for name in [name].into_iter().chain(view) {
                if let Some(other) = names.insert(name.replace('.', "_"), name).filter(|it| *it != name) {
                    refuse(
                        topic,
                        format!("the topics {name} and {other} collide: brokers treat . and _ as equal"),
                    );
                }
            }
            let Some(view) = view else { continue };
            if let Some(other) = views.insert(view, name) {
                refuse(topic, format!("{view} is already the view of {other}"));
            }
            if let Some(section) = self.topics.get(view).filter(|it| it.partitions > Some(1)) {
                refuse(section, format!("{view} is the view of {name}, so it has one partition"));
            }
        }
    }

    fn add_topic(&mut self, section: &Section, document: &mut Document<'_>) {
        let mut topic = Topic { lines: section.lines(), ..Topic::default() };
        topic.settings.resets_others = !is_of_brokers(&section.name);
        document.read_fields(section, |key, field| {
            match key {
                "partitions" => topic.partitions = Some(count(key, field)?),
                "replicas" => topic.replicas = Some(count(key, field)?),
                _ if key.starts_with("replication") || !(key.contains('.') || key == "preallocate") => {
                    return Err(unknown_key(
                        key,
                        &["partitions", "replicas", "and settings such as retention.ms"],
                    ));
                }
                _ => drop(topic.settings.given.insert(key.into(), setting(key, field)?)),
            }
            Ok(())
        });
        self.topics.insert(section.name.clone(), topic);
    }

    fn add_queue(&mut self, section: &Section, document: &mut Document<'_>) {
        let name = &section.name;
        let lines = section.lines();
        let mut topics = BTreeSet::from([name.clone()]);
        let mut start = Position::Beginning;
        let mut settings = Wanted::of_queue(name);
        document.read_fields(section, |key, field| {
            match key {
                "topic" => topics = field.values.iter().cloned().collect(),
                _ if is_of_group(key) => drop(settings.given.insert(key.into(), setting(key, field)?)),
                _ => {
                    return Err(Failure::usage(format!("a queue has no key {key}")).hint(
                        "It takes topic, and the settings of a share group. Those of its topic belong in [topics.NAME].",
                    ));
                }
            }
            if key == OFFSET_RESET {
                start = start_of(&field.single(key)?)?;
            }
            Ok(())
        });
        let letters = settings.of_new().remove(LETTERS_TOPIC).unwrap_or_default();
        if topics.is_empty() || letters.is_empty() || topics.contains(&letters) {
            let message = "a queue needs a topic for its jobs, and another for its dead letters";
            return document.refuse(section.line, Failure::usage(message));
        }
        for topic in &topics {
            let implied = || Topic { lines: lines.clone(), ..Topic::default() };
            self.topics.entry(topic.clone()).or_insert_with(implied).settings.hold_jobs();
        }
        self.queues.insert(name.clone(), Queue { lines, topics, start, settings });
    }

    fn add_user(&mut self, section: &Section, checks_password: bool, document: &mut Document<'_>) {
        let name = section.name.clone();
        let path = document.sources.path(section.line);
        if name.is_empty() || name.contains(terminal::is_unsafe) {
            return document
                .refuse(section.line, Failure::usage("a user needs a name without control characters"));
        }
        warn_of_prefix(&name);
        let (line, password) = match Vec::from_iter(section.fields.iter().map(|(key, it)| (&**key, it)))[..] {
            [(key @ "password.env", it)] => {
                (it.line, it.single(key).and_then(|it| password_in_variable(&it)))
            }
            [(key @ "password.file", it)] => {
                (it.line, it.single(key).and_then(|it| password_in_file(&it, path)))
            }
            _ => {
                let failure = Failure::usage("a user has exactly one key: password.env or password.file");
                return document
                    .refuse(section.line, failure.hint("The password itself never belongs in this file."));
            }
        };
        let password = match password {
            Err(failure) if checks_password && failure.exit != Exit::NotFound => {
                return document.refuse(line, failure);
            }
            password => password.map_err(|failure| document.sources.at(line, failure).message),
        };
        self.users.push(User { name, lines: section.lines(), password });
    }

    fn add_quota(&mut self, section: &Section, document: &mut Document<'_>) {
        let mut clients = quota::Clients::default();
        let mut values = BTreeMap::new();
        let is_valid = document.read_fields(section, |key, field| {
            match key {
                _ if section.fields.contains_key(&format!("default-{key}")) => {
                    return Err(Failure::usage(format!("give either {key} or default-{key}")));
                }
                "user" => clients.user = Some(field.single(key)?),
                "client-id" => clients.client_id = Some(field.single(key)?),
                "ip" => clients.ip = Some(field.single(key)?),
                "default-user" => clients.default_user = field.flag(key)?,
                "default-client-id" => clients.default_client_id = field.flag(key)?,
                "default-ip" => clients.default_ip = field.flag(key)?,
                _ if key.ends_with("_rate") || key.ends_with("_percentage") => {
                    values.extend([
                        quota::quota(&format!("{key}={}", field.single(key)?)).map_err(Failure::usage)?
                    ]);
                }
                _ => {
                    let known = [
                        "user",
                        "client-id",
                        "ip",
                        "default-user",
                        "default-client-id",
                        "default-ip",
                        "and quotas such as producer_byte_rate",
                    ];
                    return Err(unknown_key(key, &known));
                }
            }
            Ok(())
        });
        if !is_valid {
            return;
        }
        if let Some(user) = &clients.user {
            warn_of_prefix(user);
        }
        let entity = clients.entity();
        if entity.names.is_empty() {
            let message = "name the clients with user, client-id, ip, or one of their defaults";
            document.refuse(section.line, Failure::usage(message));
        } else if let Some(other) =
            self.quotas.insert(canonical(&entity), Quota { entity, lines: section.lines(), values })
        {
            let message = format!(
                "{} already has the quotas of these clients",
                document.sources.place(other.lines.section)
            );
            document.refuse(section.line, Failure::usage(message));
        }
    }
}

/// The keys are the flags of `ottla acl add`. `room` is the number of ACLs that may still follow.
fn acls(section: &Section, room: &mut usize, document: &mut Document<'_>) -> Vec<(Acl, usize)> {
    let mut flags = acl::Flags::default();
    let is_valid = document.read_fields(section, |key, field| {
        let values = field.values.clone();
        match key {
            _ if values.iter().any(String::is_empty) => {
                return Err(Failure::usage(format!("{key} is empty")));
            }
            "principal" if values.iter().any(|it| !it.contains(':')) => {
                return Err(Failure::usage("a principal begins with its type, as in User:shop"));
            }
            "user" => flags.user = values,
            "principal" => flags.principal = values,
            "topic" => flags.topic = values,
            "group" => flags.group = values,
            "transactional-id" => flags.transactional_id = values,
            "cluster" => flags.cluster = field.flag(key)?,
            "prefixed" => flags.prefixed = field.flag(key)?,
            "operation" => {
                flags.operation = values.iter().map(|it| acl::operation(it)).collect::<Result<_>>()?
            }
            "producer" => flags.producer = field.flag(key)?,
            "consumer" => flags.consumer = field.flag(key)?,
            "deny" => flags.deny = field.flag(key)?,
            "host" => flags.host = Some(field.single(key)?),
            _ => return Err(unknown_key(key, ACL_KEYS)),
        }
        Ok(())
    });
    if !is_valid {
        return Vec::new();
    }
    let resources = flags.topic.len() + flags.group.len() + flags.transactional_id.len() + 1;
    let most = resources
        .saturating_mul(flags.user.len() + flags.principal.len())
        .saturating_mul(flags.operation.len().max(1));
    let longest = section.fields.values().flat_map(|it| &it.values).map(String::len).max();
    let weight = 1 + longest.unwrap_or(0) / ACL_NAME_BYTES;
    if most.saturating_mul(weight) > *room {
        document.refuse(
            section.line,
            Failure::usage(format!("one run takes about {ACLS_MAX} ACLs, and this section exceeds that")),
        );
        return Vec::new();
    }
    for topic in &flags.topic {
        document.check(section.line, grant::check_mqtt_filter(topic, flags.prefixed));
    }
    let acls = flags.named_acls().map_err(|it| it.hint(format!("The keys are {}.", ACL_KEYS.join(", "))));
    let acls = document.check(section.line, acls).unwrap_or_default();
    *room = room.saturating_sub(acls.len() * weight);
    for flaw in BTreeSet::from_iter(acls.iter().filter_map(never_matches)) {
        note(&format!("warning: {}: {flaw}.", document.sources.place(section.line)));
    }
    acls.into_iter().map(|it| (it, section.line)).collect()
}

fn count<T: Default + FromStr + Ord>(key: &str, field: &Field) -> Result<T> {
    let count = field.single(key)?.parse().ok().filter(|it: &T| *it > T::default());
    count.ok_or_else(|| Failure::usage(format!("{key} must be a positive whole number")))
}

fn setting(key: &str, field: &Field) -> Result<String> {
    let value = field.values.join(",");
    units::plain(key, value.trim())
        .map(String::from)
        .map_err(|demand| Failure::usage(format!("{key} {demand}")))
}

fn password_in_variable(name: &str) -> Result<String> {
    // A name of another form may be the password itself, so errors omit it.
    let is_usual = name.chars().all(|it| matches!(it, 'A'..='Z' | '0'..='9' | '_')) && name.contains('_');
    let shown = if is_usual { name } else { "of password.env" };
    let value = env::var_os(name)
        .ok_or_else(|| Failure::new(Exit::NotFound, format!("the variable {shown} is not set")))?;
    checked_password(value.as_bytes())
}

/// A relative path starts at the directory of `setup`.
fn password_in_file(name: &str, setup: &Path) -> Result<String> {
    let path = home::at_home(Path::new(name)).unwrap_or_else(|| setup.with_file_name("").join(name));
    if matches!(path.try_exists(), Ok(false)) {
        let message =
            "the file of password.file does not exist (a relative path starts at this file's directory)";
        return Err(Failure::new(Exit::NotFound, message));
    }
    checked_password(text::read_file(&path, Fallback::Refuse)?.trim_end_matches(['\r', '\n']).as_bytes())
}

fn checked_password(line: &[u8]) -> Result<String> {
    password::check(line).map_err(|error| match error {
        PasswordError::None => Failure::usage("the password is empty"),
        error => Failure::usage(error),
    })
}
