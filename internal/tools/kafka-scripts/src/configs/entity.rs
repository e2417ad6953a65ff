//! The owners of settings that the flags of `kafka-configs` select.

use crate::{
    args::Args,
    error::{Result, usage},
};

#[derive(Clone, Copy)]
pub struct Entity<'a> {
    pub kind: Kind,
    pub name: Name<'a>,
}

#[derive(Clone, Copy, PartialEq)]
pub enum Kind {
    Topic,
    Client,
    User,
    Broker,
    Ip,
    Group,
}

#[derive(Clone, Copy, PartialEq)]
pub enum Name<'a> {
    Given(&'a str),
    Default,
    Any,
}

impl Kind {
    const ALL: [Self; 6] = [Self::Topic, Self::Client, Self::User, Self::Broker, Self::Ip, Self::Group];

    /// The name of its flag. With an `s`, it is the value of `--entity-type`.
    pub fn word(self) -> &'static str {
        match self {
            Self::Topic => "topic",
            Self::Client => "client",
            Self::User => "user",
            Self::Broker => "broker",
            Self::Ip => "ip",
            Self::Group => "group",
        }
    }

    pub fn has_quotas(self) -> bool {
        matches!(self, Self::User | Self::Client | Self::Ip)
    }

    fn of_type(text: &str) -> Result<Self> {
        Self::ALL.into_iter().find(|it| text.strip_suffix('s') == Some(it.word())).ok_or_else(|| {
            usage(format!(
                "Invalid entity type {text}. This image supports {}s",
                Self::ALL.map(Self::word).join("s, ")
            ))
        })
    }
}

/// Returns one entity, or a user and a client.
pub fn of_flags(args: &Args) -> Result<Vec<Entity<'_>>> {
    let mut names = args.iter().filter_map(|flag| match flag {
        ("entity-name", name) => Some(Name::Given(name)),
        ("entity-default", _) => Some(Name::Default),
        _ => None,
    });
    let mut entities = Vec::new();
    for text in args.values("entity-type") {
        entities.push(Entity { kind: Kind::of_type(text)?, name: names.next().unwrap_or(Name::Any) });
    }
    for kind in Kind::ALL {
        args.refuse_repeated(kind.word())?;
        entities.extend(args.value(kind.word()).map(|name| Entity { kind, name: Name::Given(name) }));
    }
    let defaults = Kind::ALL.into_iter().filter(|it| args.has(&format!("{}-defaults", it.word())));
    entities.extend(defaults.map(|kind| Entity { kind, name: Name::Default }));
    match Vec::from_iter(entities.iter().map(|it| it.kind))[..] {
        [] => Err(usage("At least one entity type must be specified")),
        _ if names.next().is_some() => Err(usage("Each entity name needs its own --entity-type")),
        _ if entities.iter().any(|it| it.name == Name::Given("")) => {
            Err(usage("An entity name cannot be empty"))
        }
        [_] | [Kind::User, Kind::Client] | [Kind::Client, Kind::User] => Ok(entities),
        _ => Err(usage("The only entity types that go together are users and clients")),
    }
}
