//! The addresses that clients get from a broker with faults. The broker itself listens behind them, on other ports after each start.

use std::{
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
};

use ottla_faults::{KafkaBroker, Port, Rules, Upstream};

use crate::{
    Error, Server,
    config::{Advertised, Config, HostPort, Listener},
    listen::listen,
    mqtt,
};

pub(super) struct Ports {
    kafka: Vec<(Listener, Port)>,
    mqtt: Vec<(Listener, Port)>,
    rules: Rules,
}

impl Ports {
    /// Binds the addresses of a configuration.
    pub(super) fn bind(config: &Config, rules: Rules) -> Result<Self, Error> {
        let bind = |wanted: &[Listener]| -> Result<Vec<_>, Error> {
            let port = |(index, socket): (usize, _)| {
                Ok((wanted[index].clone(), Port::new(socket).map_err(Error::System)?))
            };
            listen(wanted)?.into_iter().map(port).collect()
        };
        Ok(Self {
            kafka: bind(&config.listeners)?,
            mqtt: bind(&config.mqtt.listeners).map_err(mqtt::own_error)?,
            rules,
        })
    }

    /// Makes a broker listen on free ports, and advertise these.
    pub(super) fn move_behind(&self, config: &mut Config) {
        let behind = |(listener, _): &(Listener, Port)| Listener {
            address: (Ipv4Addr::LOCALHOST, 0).into(),
            optional: false,
            ..listener.clone()
        };
        let advertised = |(listener, port): &(Listener, Port)| Advertised {
            listener: Some(listener.name.clone()),
            address: HostPort { host: port.address().ip().to_string(), port: port.address().port() },
        };
        config.listeners = self.kafka.iter().map(behind).collect();
        config.mqtt.listeners = self.mqtt.iter().map(behind).collect();
        config.advertise = self.kafka.iter().map(advertised).collect();
    }

    /// Relays to a server that [listens behind](Self::move_behind). Returns the first addresses for Kafka and MQTT.
    pub(super) fn open(&mut self, server: &Server) -> Result<(SocketAddr, Option<SocketAddr>), Error> {
        let broker = server.broker().clone();
        let behind = server.description();
        let kafka = KafkaBroker {
            id: broker.settings().node_id,
            rules: self.rules.clone(),
            find_topic: Arc::new(move |name: &str| {
                broker.topics().named(name).map(|topic| (topic.id.0, topic.partitions.len()))
            }),
        };
        let kafka = behind.kafka.iter().map(|it| Upstream { address: it.0, kafka: Some(kafka.clone()) });
        let mqtt = behind.mqtt.iter().map(|it| Upstream { address: it.address, kafka: None });
        for ((_, port), upstream) in self.kafka.iter_mut().chain(&mut self.mqtt).zip(kafka.chain(mqtt)) {
            port.open(upstream).map_err(|error| Error::Listen(port.address(), error))?;
        }
        Ok((self.kafka[0].1.address(), self.mqtt.first().map(|(_, port)| port.address())))
    }

    pub(super) async fn close(&mut self) {
        for (_, port) in self.kafka.iter_mut().chain(&mut self.mqtt) {
            port.close().await;
        }
    }

    pub(super) fn set_frozen(&self, is_frozen: bool) {
        self.kafka.iter().chain(&self.mqtt).for_each(|(_, port)| port.set_frozen(is_frozen));
    }
}
