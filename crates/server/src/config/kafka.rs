//! The meaning of a `server.properties` of Apache Kafka.
//!
//! Settings that Ottla has act as they do in Kafka. All others are listed in notes, so that the file of a working
//! Kafka broker starts Ottla unchanged. Those that Ottla needs to protect a broker, but cannot read,
//! are refused instead, since Ottla would be open without a word.

use std::{
    collections::{HashMap, HashSet},
    fmt,
    path::Path,
};

use ottla_engine::settings::{BROKER, KAFKA_NAMES, Setting, nearest};
use ottla_text::{
    properties::{self, Property},
    spelling::nearest_within,
};

use super::{
    ConfigError, Place, Placed,
    bucket::{KEY_FILE, resembles_key_file},
    layer::Layer,
    listeners::of_listener,
    references::{REFERENCES_MAX, Reference},
};

/// The most names in one message.
const NAMES_MAX: usize = 100;

/// Reads the text of a properties file.
pub fn parse(path: &Path, text: &str) -> Result<Layer, ConfigError> {
    let all = properties::parse(text).map_err(|error| {
        let place = Place::File { path: path.into(), line: error.line };
        ConfigError::new(place, "\\u must be followed by four hexadecimal digits; write \\\\ for a backslash")
    })?;
    // As in Java, the last value of a name counts.
    let mut last = HashMap::with_capacity(all.len());
    let mut repeated = Vec::new();
    for property in &all {
        let earlier = last.insert(property.name.as_str(), property);
        if earlier.is_some_and(|it| it.has_plain_name() || property.has_plain_name()) {
            repeated.push(property.name.as_str());
        }
    }
    let file = File { path, last };
    let counts = all.iter().filter(|property| file.last[&*property.name].line == property.line);
    let references = counts.clone().filter_map(|it| Reference::find(&it.name, &it.value, file.place(it)));
    let references = Vec::from_iter(references.take(REFERENCES_MAX));
    let mut layer = file.read(counts).map_err(|error| error.with_references(&references))?;
    layer.references = references;
    if !repeated.is_empty() {
        repeated.sort();
        repeated.dedup();
        layer.notes.push(format!(
            "{} sets more than once, so the last value counts: {}",
            path.display(),
            Names(&repeated)
        ));
    }
    Ok(layer)
}

struct File<'a> {
    path: &'a Path,
    /// The last property of each name.
    last: HashMap<&'a str, &'a Property>,
}

impl File<'_> {
    fn read<'a>(&self, properties: impl Iterator<Item = &'a Property> + Clone) -> Result<Layer, ConfigError> {
        let listeners = Listeners::new(|name| self.value(name));
        self.refuse_unreadable(&listeners, properties.clone())?;
        let mut layer = Layer::default();
        self.listen(&listeners, &mut layer)?;
        self.advertise(&listeners, &mut layer)?;
        let known: HashSet<&str> = KAFKA_NAMES.lines().collect();
        let mut meaningless = Vec::new();
        let mut unknown = Vec::new();
        let mut data = Vec::new();
        for property in properties {
            let Property { name, value, .. } = property;
            match name.as_str() {
                "listeners" | "advertised.listeners" | "controller.listener.names" => {}
                // A controller's listener has no meaning here.
                name if of_listener(name).is_some_and(|(listener, _)| listeners.is_controller(listener)) => {}
                "log.dirs" | "log.dir" | "metadata.log.dir" => data.push(name.as_str()),
                // Kafka 3.9 then chooses an id itself.
                "broker.id" if value.trim() == "-1" => {}
                _ if let Some(setting) = Setting::find(BROKER, name).filter(|it| !it.internal) => {
                    let mut earlier = layer.settings.iter().filter(|(other, _)| *other == setting.name);
                    // For example, `broker.id` and `node.id`, which Kafka allows if they are equal.
                    if !earlier.any(|(_, other)| other.value.trim() == value.trim()) {
                        layer.give(name, value.clone(), self.place(property))?;
                    }
                }
                _ if of_listener(name).is_some_and(|(_, own)| Setting::find(BROKER, own).is_some()) => {
                    layer.give(name, value.clone(), self.place(property))?;
                }
                _ if let Some(meant) = misspelled_security(name) => {
                    return Err(ConfigError::new(
                        self.place(property),
                        format!("unknown setting {name:?}; did you mean {meant}?"),
                    ));
                }
                _ if known.contains(name.as_str()) || is_of_security(name) => meaningless.push(name.as_str()),
                _ => unknown.push(property),
            }
        }
        let file = self.path.display();
        if !data.is_empty() {
            layer.notes.push(about_kafkas_data(&data));
        }
        if !meaningless.is_empty() {
            layer.notes.push(format!("{file} has settings that Ottla ignores: {}", Names(&meaningless)));
        }
        if !unknown.is_empty() {
            let shown = unknown.iter().take(NAMES_MAX);
            let hinted: Vec<String> = shown.map(|it| with_nearest(it, &known)).collect();
            let hinted: Vec<&str> = hinted.iter().map(String::as_str).collect();
            let more = unknown.len() - hinted.len();
            layer.notes.push(format!(
                "{file} has settings that Kafka does not have: {}{}",
                Names(&hinted),
                More(more)
            ));
        }
        Ok(layer)
    }

    fn value(&self, name: &str) -> &str {
        self.last.get(name).map_or("", |property| property.value.trim())
    }

    fn place(&self, property: &Property) -> Place {
        Place::File { path: self.path.into(), line: property.line }
    }

    /// Refuses settings that protect a broker in a form that Ottla cannot read.
    fn refuse_unreadable<'a>(
        &self,
        listeners: &Listeners,
        properties: impl Iterator<Item = &'a Property>,
    ) -> Result<(), ConfigError> {
        for property in properties {
            let name = property.name.as_str();
            let value = property.value.trim();
            let (listener, own) = of_listener(name).unwrap_or(("", name));
            let advice = match own {
                // Otherwise the notes would list the lines of a key as unknown settings.
                _ if name == "-----BEGIN"
                    || name == "-----END"
                    || (value.contains("-----BEGIN") && !value.contains("-----END")) =>
                {
                    "the PEM text is incomplete: end each of its lines but the last with a backslash"
                }
                _ if value.is_empty() || listeners.is_controller(listener) => continue,
                _ if own.ends_with("sasl.jaas.config") && value.contains("user_") => {
                    "Ottla keeps its users in the data directory: create them with ottla user add --data, and remove the setting"
                }
                _ => continue,
            };
            return Err(ConfigError::new(self.place(property), format!("{name}: {advice}")));
        }
        Ok(())
    }

    fn listen(&self, listeners: &Listeners, layer: &mut Layer) -> Result<(), ConfigError> {
        let Some(property) = self.last.get("listeners") else { return Ok(()) };
        for (name, address) in listeners.of(&property.value) {
            let place = self.place(property);
            let Some(address) = address else {
                let fault = format!("invalid listener {name:?}: write NAME://HOST:PORT");
                return Err(ConfigError::new(place, fault));
            };
            layer.listen.push(Placed { value: format!("{name}://{address}"), place });
        }
        Ok(())
    }

    fn advertise(&self, listeners: &Listeners, layer: &mut Layer) -> Result<(), ConfigError> {
        let Some(property) = self.last.get("advertised.listeners") else { return Ok(()) };
        let mut addresses = Vec::new();
        for (name, address) in listeners.of(&property.value) {
            let Some(address) = address else {
                let fault = format!("invalid listener {name:?}: write NAME://HOST:PORT");
                return Err(ConfigError::new(self.place(property), fault));
            };
            // Without a host, Kafka advertises the machine's name.
            if !address.starts_with(':') {
                addresses.push(format!("{name}://{address}"));
            }
        }
        if !addresses.is_empty() {
            layer.advertise = Some(Placed { value: addresses.join(","), place: self.place(property) });
        }
        Ok(())
    }
}

/// Whether a setting is about TLS or SASL. The list of names does not have these.
fn is_of_security(name: &str) -> bool {
    let own = of_listener(name).map_or(name, |(_, own)| own);
    own.starts_with("ssl.") || own.starts_with("sasl.") || own.contains(".sasl.")
}

/// The setting for TLS, SASL or the bucket's key that a name just misses. Ignoring such a name could leave the data open.
fn misspelled_security(name: &str) -> Option<&'static str> {
    let own = of_listener(name).map_or(name, |(_, own)| own);
    // A password that is missing keeps a file closed.
    let matters = |ours: &&str| is_of_security(ours) && !ours.ends_with(".password");
    nearest_within(own, BROKER.iter().map(|setting| setting.name).filter(matters), 2)
        .or_else(|| resembles_key_file(name).then_some(KEY_FILE))
}

/// The note about settings that name Kafka's data directories. It says how to go on with Ottla.
fn about_kafkas_data(names: &[&str]) -> String {
    format!(
        "{} is ignored: Ottla keeps its files in --data DIR. `ottla storage import` copies Kafka's there",
        Names(names)
    )
}

/// Which listeners are for Kafka's controllers.
struct Listeners {
    controllers: HashSet<String>,
}

impl Listeners {
    fn new<'a>(value: impl Fn(&str) -> &'a str) -> Self {
        let controllers = value("controller.listener.names").split(',');
        Self { controllers: controllers.map(|name| name.trim().to_ascii_uppercase()).collect() }
    }

    fn is_controller(&self, listener: &str) -> bool {
        !listener.is_empty() && self.controllers.contains(&listener.to_ascii_uppercase())
    }

    /// The names and addresses in a list of listeners, without the controllers'. An element without a name has no
    /// address.
    fn of<'a>(&self, value: &'a str) -> impl Iterator<Item = (&'a str, Option<&'a str>)> {
        let elements = value.split(',').map(str::trim).filter(|element| !element.is_empty());
        let pairs = elements.map(|element| match element.split_once("://") {
            Some((name, address)) => (name, Some(address)),
            None => (element, None),
        });
        pairs.filter(|(name, _)| !self.is_controller(name))
    }
}

fn with_nearest(property: &Property, known: &HashSet<&str>) -> String {
    let name = &property.name;
    let ours = nearest(name, BROKER.iter().flat_map(Setting::names));
    match ours.or_else(|| nearest(name, known.iter().copied())) {
        Some(near) => format!("{name} (did you mean {near}?)"),
        None => property.label(),
    }
}

/// Names from a file, escaped, and not too many.
struct Names<'a>(&'a [&'a str]);

impl fmt::Display for Names<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const SHOWN_CHARS_MAX: usize = 200;
        for (index, name) in self.0.iter().take(NAMES_MAX).enumerate() {
            let comma = if index == 0 { "" } else { ", " };
            let shown: String = name.chars().take(SHOWN_CHARS_MAX).collect();
            write!(f, "{comma}{}", shown.escape_debug())?;
        }
        More(self.0.len().saturating_sub(NAMES_MAX)).fmt(f)
    }
}

struct More(usize);

impl fmt::Display for More {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            0 => Ok(()),
            more => write!(f, " and {more} more"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Layer, ConfigError> {
        parse(Path::new("server.properties"), text)
    }

    fn fault(text: &str) -> String {
        read(text).unwrap_err().to_string()
    }

    fn settings(layer: &Layer) -> Vec<(&str, &str)> {
        layer.settings.iter().map(|(name, given)| (*name, given.value.as_str())).collect()
    }

    fn listen(layer: &Layer) -> Vec<&str> {
        layer.listen.iter().map(|given| given.value.as_str()).collect()
    }

    #[test]
    fn known_settings_act_and_others_are_listed_once() {
        let layer = read(
            "process.roles=broker,controller\nnode.id=1\nbroker.id=1\nnum.io.threads=8\nnum.partitions=2\n\
             log.dirs=/tmp/logs\nmy.plugin=1\nnum.partition=3\nlog.cleaner.threads=1\nnum.partitions=3\n\
             zookeeper.connect=localhost:2181\n",
        )
        .unwrap();
        assert_eq!(settings(&layer), [("node.id", "1"), ("num.partitions", "3")]);
        assert_eq!(
            layer.notes,
            [
                "log.dirs is ignored: Ottla keeps its files in --data DIR. `ottla storage import` copies Kafka's there",
                "server.properties has settings that Ottla ignores: process.roles, num.io.threads, \
             log.cleaner.threads, zookeeper.connect",
                "server.properties has settings that Kafka does not have: my.plugin, num.partition (did you mean \
             num.partitions?)",
                "server.properties sets more than once, so the last value counts: num.partitions",
            ]
        );
    }

    #[test]
    fn listeners_keep_their_names_without_the_controllers() {
        let layer = read(
            "listeners=PLAINTEXT://:9092,CONTROLLER://:9093, Inside://10.0.0.1:9094\n\
             controller.listener.names=CONTROLLER\n\
             listener.security.protocol.map=CONTROLLER:SASL_SSL,PLAINTEXT:PLAINTEXT,INSIDE:SASL_SSL\n\
             advertised.listeners=PLAINTEXT://kafka:9092,CONTROLLER://kafka:9093,Inside://inside:1\n\
             listener.name.inside.ssl.client.auth=required\nlistener.name.controller.ssl.keystore.type=JKS\n",
        )
        .unwrap();
        assert_eq!(listen(&layer), ["PLAINTEXT://:9092", "Inside://10.0.0.1:9094"]);
        assert_eq!(layer.advertise.unwrap().value, "PLAINTEXT://kafka:9092,Inside://inside:1");
        let (listener, name, given) = &layer.overrides[0];
        assert_eq!((&**listener, *name, &*given.value), ("inside", "ssl.client.auth", "required"));
        assert_eq!((layer.overrides.len(), layer.notes), (1, vec![]));
        let controller =
            read("listeners=CONTROLLER://:9093\ncontroller.listener.names=CONTROLLER\n").unwrap();
        assert_eq!(listen(&controller), [""; 0]);
    }

    #[test]
    fn security_in_an_unreadable_form_is_refused() {
        for (text, line, advice) in [
            ("listener.name.a.plain.sasl.jaas.config=x user_a=b", 1, "create them with ottla user add"),
            ("ssl.keystore.key=\n-----BEGIN PRIVATE KEY-----\nMIGH", 2, "the PEM text is incomplete"),
            ("ssl.client.aut=required", 1, "did you mean ssl.client.auth?"),
            ("ssl.keystore.key=-----BEGIN PRIVATE KEY-----\nMIGH", 1, "the PEM text is incomplete"),
        ] {
            let fault = fault(text);
            assert!(
                fault.starts_with(&format!("server.properties:{line}: ")) && fault.contains(advice),
                "{fault}"
            );
        }
        let layer = read("ssl.keystore.location=/a.pem\nssl.protocol=TLSv1.3").unwrap();
        assert_eq!(settings(&layer), [("ssl.keystore.location", "/a.pem")]);
        assert_eq!(layer.notes, ["server.properties has settings that Ottla ignores: ssl.protocol"]);
    }

    #[test]
    fn errors_name_the_line() {
        for (text, expected) in [
            ("\na=\\u12", "2: \\u must be followed by four hexadecimal digits; write \\\\ for a backslash"),
            ("listeners=localhost:9092", "1: invalid listener \"localhost:9092\": write NAME://HOST:PORT"),
            ("node.id=1\nbroker.id=2", "2: node.id is set twice, first by server.properties:1; set it once"),
        ] {
            assert_eq!(fault(text), format!("server.properties:{expected}"));
        }
        assert!(settings(&read("broker.id=-1").unwrap()).is_empty());
    }

    #[test]
    fn long_lists_of_names_are_cut() {
        let text: String = (0..150).map(|number| format!("x{number}\n")).collect();
        let notes = read(&text).unwrap().notes;
        assert_eq!(notes.len(), 1);
        assert!(notes[0].ends_with(", line 100 and 50 more"), "{notes:?}");
    }

    #[test]
    fn the_list_of_names_is_sorted() {
        let names: Vec<&str> = KAFKA_NAMES.lines().collect();
        assert!(names.is_sorted_by(|one, next| one < next));
    }
}
