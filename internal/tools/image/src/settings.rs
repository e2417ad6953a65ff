//! Kafka's broker settings as text, each with the place where the user gave it.

use std::{collections::BTreeMap, fmt};

use ottla_engine::settings::variables;
use ottla_server::config::Protocol;

use crate::container::Container;

#[derive(Clone, Default)]
pub struct Settings(BTreeMap<String, Given>);

#[derive(Clone)]
pub struct Given {
    pub value: String,
    pub origin: Origin,
}

#[derive(Clone)]
pub enum Origin {
    Default,
    Variable(String),
    File { path: String, line: usize },
    Flag(String),
}

/// An element of a list such as `INSIDE://kafka:9092,OUTSIDE://:9094`.
#[derive(Clone, Copy)]
pub struct Endpoint<'a> {
    pub name: &'a str,
    pub port: &'a str,
}

impl Settings {
    /// Replaces any earlier value.
    pub fn set(&mut self, name: &str, value: impl Into<String>, origin: Origin) {
        self.0.insert(name.into(), Given { value: value.into(), origin });
    }

    pub fn set_default(&mut self, name: &str, value: impl Into<String>) {
        if self.get(name).is_none() {
            self.set(name, value, Origin::Default);
        }
    }

    /// The value without the white space around it, unless it is empty.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(|given| given.value.trim()).filter(|value| !value.is_empty())
    }

    pub fn origin(&self, name: &str) -> Origin {
        self.0.get(name).map_or(Origin::Default, |given| given.origin.clone())
    }

    pub fn remove_if(&mut self, is_unwanted: impl Fn(&str) -> bool) {
        self.0.retain(|name, _| !is_unwanted(name));
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &Given)> {
        self.0.iter().map(|(name, given)| (name.as_str(), given))
    }

    pub fn list<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        self.get(name).unwrap_or_default().split(',').map(str::trim).filter(|element| !element.is_empty())
    }

    /// The valid elements of a list of listeners. The broker reports the others.
    pub fn endpoints<'a>(&'a self, name: &str) -> impl Iterator<Item = Endpoint<'a>> + use<'a> {
        self.list(name).filter_map(|element| {
            let (name, address) = element.split_once("://")?;
            Some(Endpoint { name, port: address.rsplit_once(':')?.1 })
        })
    }

    pub fn is_controller(&self, listener: &str) -> bool {
        self.list("controller.listener.names").any(|name| name.eq_ignore_ascii_case(listener))
    }

    /// The listeners for clients, with their names in lower case.
    pub fn client_listeners(&self) -> Vec<(String, Protocol)> {
        let map = self.get("listener.security.protocol.map").unwrap_or_default();
        let names = self.endpoints("listeners").map(|it| it.name).filter(|name| !self.is_controller(name));
        names.filter_map(|name| Some((name.to_lowercase(), Protocol::of_listener(name, map)?))).collect()
    }

    /// A listener's own value of a setting, or else the broker's.
    pub fn of_listener(&self, listener: &str, name: &str) -> Option<&str> {
        self.get(&format!("listener.name.{listener}.{name}")).or(self.get(name))
    }
}

/// The value that the broker will use. Ottla's own variables override all other sources.
pub fn given<'a>(container: &'a Container, settings: &'a Settings, name: &str) -> Option<&'a str> {
    container.variable(&variables::name_for(name)).or(settings.get(name))
}

pub fn is_in_cluster(container: &Container, settings: &Settings) -> bool {
    given(container, settings, "cluster.database").is_some()
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => f.write_str("a default of the image"),
            Self::Variable(name) | Self::Flag(name) => write!(f, "{}", name.escape_debug()),
            Self::File { path, line } => write!(f, "{}:{line}", path.escape_debug()),
        }
    }
}
