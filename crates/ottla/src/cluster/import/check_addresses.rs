//! The checks of a move for the addresses that the cluster's first broker will advertise. Each must lead to that broker alone.

use std::{net::UdpSocket, time::Duration};

use ottla_cli::doctor::{Check, Fault, Identity, Status};
use ottla_server::config::{Config, Conversion, Host, HostPort, Listener, Machine, Place};
use tokio::runtime::Handle;

use crate::own_broker;

/// The time for one connection and its answer.
const TIME_LIMIT: Duration = Duration::from_secs(3);

const ELSEWHERE: Fault = Fault {
    code: "advertised-elsewhere",
    severity: Status::Problem,
    what: "An advertised address leads to another broker.",
    why: "Clients would send the requests for the cluster's first broker to that one.",
    fix: "Name an address that leads only to this machine:",
};
const SHARED: Fault = Fault {
    code: "advertised-shared",
    severity: Status::Problem,
    what: "The first broker would advertise the address that the machines of the failover share.",
    why: "In a cluster, all brokers pass /readyz. A load balancer then sends the first broker's clients to the others too, which \
          cannot serve them.",
    fix: "Clients can keep the shared address in bootstrap.servers. Name an address that leads only to this machine:",
};

/// `is_running` tells whether the old broker runs. Only then can it show that an address leads to it.
pub(super) fn run(check: &mut Check, conversion: &Conversion, is_running: bool, runtime: &Handle) {
    let config = &conversion.cluster;
    let is_from_flag = matches!(config.place("advertise"), Some(Place::Flag(_)));
    for listener in config.named_listeners() {
        let Some(address) = config.advertised(listener) else { continue };
        let name = &listener.name;
        let flag = || format!("--set advertise={name}://HOST:{}", listener.address.port());
        // While the other machines wait, a shared address leads to this broker too. So no question can reveal it.
        if conversion.single.settings.bucket.fails_over && !is_on_this_machine(address, listener) {
            if !is_from_flag {
                check.find(&SHARED, name, format!("{address} is no address of this machine"), flag());
                continue;
            }
            check.note(format!("{address} must not be the address of the failover's load balancer"));
        }
        if !is_running {
            continue;
        }
        let why = match identify(config, listener, address, runtime) {
            Identity::Expected => continue,
            Identity::Other => {
                check.find(&ELSEWHERE, name, format!("another broker answers at {address}"), flag());
                continue;
            }
            Identity::Untold => "the broker is too old to tell".to_owned(),
            Identity::Unanswered(why) => why,
        };
        check.skip(&[format!("cannot verify that {address} leads to this broker: {why}")]);
    }
}

fn identify(config: &Config, listener: &Listener, address: &HostPort, runtime: &Handle) -> Identity {
    match own_broker::without_login(config, listener) {
        Ok(own) => runtime.block_on(Identity::of_own_broker(own, &address.to_string(), TIME_LIMIT)),
        Err(error) => Identity::Unanswered(error.to_string()),
    }
}

/// Whether an address has the listener's port, and only IP addresses to which this machine can bind.
fn is_on_this_machine(address: &HostPort, listener: &Listener) -> bool {
    address.port == listener.address.port()
        && Machine
            .addresses(address)
            .is_ok_and(|all| all.iter().all(|it| UdpSocket::bind((it.ip(), 0)).is_ok()))
}
