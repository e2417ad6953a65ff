//! Faults of bootstrap and advertised addresses, and of TLS and SASL.

use std::{collections::HashMap, net::SocketAddr};

use ottla_client::{Error, ErrorKind, admin::ClusterDescription, error::Reason};
use ottla_outbound::CertificateFault;

use super::{Commands, NO_CLUSTER, brokers::OLD_VERSION};
use crate::{
    doctor::{
        Identity,
        facts::{
            Facts,
            network::{Contact, leads_elsewhere},
        },
        report::{Check, Fault, Status, counted},
    },
    failure,
    terminal::quoted,
};

const UNRESOLVED: Fault = Fault {
    code: "unresolved",
    severity: Status::Problem,
    what: "A bootstrap name does not resolve.",
    why: "Clients on this machine cannot use it to find the cluster.",
    fix: "Correct the name in --bootstrap, or add it to DNS or /etc/hosts. The name of a container \
          resolves only inside its network. Test it with:",
};
const UNREACHABLE: Fault = Fault {
    code: "unreachable",
    severity: Status::Problem,
    what: "A bootstrap address accepts no connection.",
    why: "Clients lose time on it, and cannot start unless another address works.",
    fix: "Check the port in --bootstrap and the firewall, or start the broker:",
};
const NOT_KAFKA: Fault = Fault {
    code: "not-kafka",
    severity: Status::Problem,
    what: "A port is open, but no Kafka broker answers there.",
    why: "Clients wait until they time out. The port belongs to another program or to a controller, or the \
          broker hangs. A broker of an Ottla cluster also does not answer while it has lost its database, which \
          --cluster URL examines.",
    fix: "Give --bootstrap the port of a broker's listener. If the broker is only slow, allow more time:",
};
const SECURITY_MISMATCH: Fault = Fault {
    code: "security-mismatch",
    severity: Status::Problem,
    what: "The client and the listener disagree about TLS or SASL.",
    why: "The broker closes every connection. Many clients report only a disconnect or a time-out.",
    fix: "Use another listener's port, or this listener's protocol. Without TLS, others on the network \
          can read records and passwords:",
};
const TLS_FAILED: Fault = Fault {
    code: "tls-failed",
    severity: Status::Problem,
    what: "The TLS handshake fails.",
    why: "No client with these settings can connect.",
    fix: "Dial a name that the broker's certificate contains, and trust its authority:",
};
const BROKER_CERTIFICATE_INVALID: Fault = Fault {
    what: "The certificate of a broker is not valid.",
    why: "Clients that verify it refuse to connect, whichever authority they trust.",
    fix: "Follow the advice above. A new certificate replaces the file of ssl.keystore.location on the broker. \
          Then check again:",
    ..TLS_FAILED
};
const CLIENT_CERTIFICATE_REFUSED: Fault = Fault {
    what: "The broker refuses the client's certificate, or requires one.",
    fix: "Set ssl.certificate.location and ssl.key.location to a valid certificate from an authority that the \
          broker trusts. The broker's log has details. Then check again:",
    ..TLS_FAILED
};
const LOGIN_FAILED: Fault = Fault {
    code: "login-failed",
    severity: Status::Problem,
    what: "The broker refuses the login.",
    why: "No client with these credentials can connect.",
    fix: "Correct the user, the password or sasl.mechanism:",
};
const DIFFERENT_CLUSTERS: Fault = Fault {
    code: "different-clusters",
    severity: Status::Problem,
    what: "The bootstrap addresses belong to different clusters.",
    why: "Each client picks one of them by chance, so records and offsets seem to vanish.",
    fix: "Keep only the addresses of one cluster in --bootstrap, and check again:",
};
const ADVERTISED_UNREACHABLE: Fault = Fault {
    code: "advertised-unreachable",
    severity: Status::Problem,
    what: "A broker does not answer at the address that it advertises.",
    why: "After the first contact, clients use only advertised addresses. So they connect, but cannot \
          write to this broker or read from it. This is common with Docker.",
    fix: "Start the broker if it is down. Otherwise restart it with an address that clients can reach. For \
          Apache Kafka, set advertised.listeners. For Ottla, add this flag:",
};
const ADVERTISED_ELSEWHERE: Fault = Fault {
    code: "advertised-elsewhere",
    severity: Status::Problem,
    what: "A broker advertises an address that leads to another broker.",
    why: "After the first contact, clients use only advertised addresses, so their requests go to the \
          wrong place. This is common when Docker publishes a port under another number, and with a load \
          balancer in front of several brokers.",
    fix: "Restart the broker with its own address. For Apache Kafka, set advertised.listeners. For Ottla, \
          add this flag:",
};

/// Checks that each bootstrap address answers, and that all lead to one cluster.
pub fn bootstrap(facts: &Facts, ottla: Commands<'_>) -> Check {
    let network = &facts.network;
    let reached = network.seeds.iter().filter(|it| !network.answers(it).is_empty()).count();
    let mut check = match &network.seeds[..] {
        [seed] if reached == 1 => Check::new("bootstrap", format!("reached {seed}")),
        seeds => Check::new("bootstrap", format!("reached {reached} of {}", seeds.len())),
    };
    let is_one_cluster = network.cluster().is_some();
    for seed in &network.seeds {
        let contacts = match &network.visits[seed] {
            Ok(contacts) => contacts,
            Err(reason) => {
                let host = seed.rsplit_once(':').map_or(&**seed, |(host, _)| host);
                check.find(&UNRESOLVED, seed, reason.clone(), format!("nslookup {}", quoted(host)));
                continue;
            }
        };
        for (ip, contact) in relevant(contacts) {
            let location = location(seed, *ip);
            match contact {
                Contact::Answered(_) if is_one_cluster => {}
                Contact::Answered(cluster) => {
                    check.find(&DIFFERENT_CLUSTERS, &location, name(cluster), ottla.run("doctor"))
                }
                Contact::Closed(reason) if ip.ip().is_loopback() => {
                    check.find(
                        &UNREACHABLE,
                        &location,
                        reason.clone(),
                        format!("ottla serve --listen {}", quoted(seed)),
                    );
                }
                Contact::Closed(reason) => {
                    check.find(
                        &UNREACHABLE,
                        &location,
                        reason.clone(),
                        format!("nc -vz {} {}", ip.ip(), ip.port()),
                    );
                }
                Contact::Failed(error) if is_expiry(facts, seed, error) => {
                    check.fail_with(expired(&location))
                }
                Contact::Failed(error) => {
                    let (fault, flags) = diagnose(error, &network.protocol);
                    check.find(
                        fault,
                        &location,
                        failure::in_words(cause(error)),
                        ottla.run("doctor") + &flags,
                    );
                }
            }
        }
    }
    check
}

/// Checks that each advertised address leads to its broker.
pub fn advertised(facts: &Facts, ottla: Commands<'_>) -> Check {
    let network = &facts.network;
    let Some(cluster) = network.cluster() else { return Check::skipped("advertised", NO_CLUSTER) };
    let is_ours = |other: &ClusterDescription| other.cluster_id == cluster.cluster_id;
    let answering = cluster.brokers.iter().filter(|it| network.answers(&it.address).into_iter().any(is_ours));
    let reached = answering.filter(|it| !network.is_misrouted(it.id)).count();
    let mut check = Check::new(
        "advertised",
        format!("reached {reached} of {}", counted(cluster.brokers.len(), "broker")),
    );
    // With several brokers, the answer does not say which of them was dialled.
    let is_alone = matches!(&cluster.brokers[..], [only] if !network.is_misrouted(only.id));
    let dialled = network.seeds.iter().find(|it| is_alone && !network.answers(it).is_empty());
    let command =
        || format!("ottla serve --advertise {}", quoted(dialled.map_or("HOST:PORT", String::as_str)));
    let mut owners = HashMap::new();
    for broker in &cluster.brokers {
        let subject = format!("broker {}", broker.id);
        let address = &broker.address;
        if let Some(other) = owners.insert(address, broker.id) {
            check.find(
                &ADVERTISED_ELSEWHERE,
                &subject,
                format!("broker {other} also advertises {address}"),
                command(),
            );
        }
        let visit = &network.visits[address];
        if let Err(reason) = visit {
            check.find(
                &ADVERTISED_UNREACHABLE,
                &subject,
                format!("{address} does not resolve: {reason}"),
                command(),
            );
        }
        for (ip, contact) in visit.iter().flat_map(|it| relevant(it)) {
            let (fault, reason, command) = match contact {
                Contact::Answered(other) if is_ours(other) => continue,
                Contact::Answered(other) => (
                    &ADVERTISED_ELSEWHERE,
                    format!("this is {}, not {}", name(other), name(cluster)),
                    command(),
                ),
                Contact::Closed(reason) => (&ADVERTISED_UNREACHABLE, reason.clone(), command()),
                Contact::Failed(error) if leads_elsewhere(error) => {
                    let refusal = failure::causes(error).last().unwrap_or(error);
                    (&ADVERTISED_ELSEWHERE, refusal.to_string(), command())
                }
                Contact::Failed(error) if is_expiry(facts, address, error) => {
                    check.fail_with(expired(&location(address, *ip)));
                    continue;
                }
                Contact::Failed(error) => match diagnose(error, &network.protocol) {
                    // Another address would not mend these faults.
                    (fault, flags)
                        if [
                            LOGIN_FAILED.what,
                            BROKER_CERTIFICATE_INVALID.what,
                            CLIENT_CERTIFICATE_REFUSED.what,
                        ]
                        .contains(&fault.what) =>
                    {
                        (fault, failure::in_words(error), ottla.run("doctor") + &flags)
                    }
                    _ => (&ADVERTISED_UNREACHABLE, cause(error).to_string(), command()),
                },
            };
            check.find(fault, &subject, format!("{}: {reason}", location(address, *ip)), command);
        }
        for (ip, identity) in network.identities.get(&broker.id).into_iter().flatten() {
            let place = location(address, *ip);
            match identity {
                Identity::Other => {
                    let detail = format!("{place}: another broker of the cluster answers there");
                    check.find(&ADVERTISED_ELSEWHERE, &subject, detail, command());
                }
                Identity::Unanswered(why) => {
                    check.skip(&[format!("cannot verify that {place} leads to {subject}: {why}")]);
                }
                Identity::Expected | Identity::Untold => {}
            }
        }
        let ips = |address: &str| network.visits[address].iter().flatten().map(|(ip, _)| *ip);
        if let Some(dialled) = dialled
            && reached == 1
            && !ips(dialled).any(|ip| ips(address).any(|it| it == ip))
        {
            check.note(format!("{subject} advertises {address}, not {dialled}; both work from here"));
        }
    }
    if cluster.brokers.len() > 1 && network.identities.values().flatten().any(|it| it.1 == Identity::Untold) {
        check.note("this version of Kafka does not tell which of its brokers answers at an address");
    }
    check
}

/// Leaves out the closed IP addresses of one family if only the other is open, such as `::1` of `localhost`.
fn relevant(contacts: &[(SocketAddr, Contact)]) -> impl Iterator<Item = &(SocketAddr, Contact)> {
    let is_open = move |v4: bool| {
        contacts.iter().any(|(ip, it)| ip.is_ipv4() == v4 && !matches!(it, Contact::Closed(_)))
    };
    contacts.iter().filter(move |(ip, _)| is_open(ip.is_ipv4()) || !is_open(ip.is_ipv6()))
}

/// Whether a contact has failed because the broker's certificate has expired. The check of certificates reports that.
fn is_expiry(Facts { certificates, .. }: &Facts, address: &str, error: &Error) -> bool {
    certificates.presented.get(address).is_some_and(|(expiry, _)| expiry.has_passed(certificates.now))
        && CertificateFault::of(error) == Some(CertificateFault::Expired)
}

fn expired(location: &str) -> String {
    format!("{location} has an expired certificate")
}

/// The fault behind a failed first contact, and the flags to try next.
fn diagnose(error: &Error, protocol: &str) -> (&'static Fault, String) {
    const LOGIN: &str = " -X sasl.username=USER -X sasl.password=PASSWORD";
    let has_tls = protocol.ends_with("SSL");
    let has_sasl = protocol.starts_with("SASL");
    let switch = |tls: bool, sasl: bool| {
        format!(
            " -X security.protocol={}{}",
            if sasl { "SASL_" } else { "" },
            if tls { "SSL" } else { "PLAINTEXT" }
        )
    };
    let tls_failed = || (&TLS_FAILED, " -X ssl.ca.location=CA.pem".to_owned());
    // A controller's listener has no Metadata at all.
    if cause(error).kind() == ErrorKind::UnsupportedVersion && error.reason() != Some(Reason::MissingApi) {
        return (&OLD_VERSION, String::new());
    } else if error.kind() != ErrorKind::Auth {
        return (&NOT_KAFKA, " --timeout 30s".into());
    }
    match error.reason() {
        Some(Reason::TlsRequired) => (&SECURITY_MISMATCH, switch(true, has_sasl)),
        Some(Reason::TlsNotOffered) => (&SECURITY_MISMATCH, switch(false, has_sasl)),
        Some(Reason::SaslNotOffered) => (&SECURITY_MISMATCH, switch(has_tls, false)),
        Some(Reason::SaslRequired { mechanism }) => {
            let mechanism = mechanism.unwrap_or("MECHANISM");
            (&SECURITY_MISMATCH, format!("{} -X sasl.mechanism={mechanism}{LOGIN}", switch(has_tls, true)))
        }
        Some(Reason::ClientCertificateRefused | Reason::ClientCertificateExpired) => {
            (&CLIENT_CERTIFICATE_REFUSED, String::new())
        }
        Some(Reason::TlsFailed) => match CertificateFault::of(error) {
            Some(CertificateFault::Expired | CertificateFault::OldVersion | CertificateFault::Other) => {
                (&BROKER_CERTIFICATE_INVALID, String::new())
            }
            _ => tls_failed(),
        },
        _ if !has_sasl => tls_failed(),
        _ => (&LOGIN_FAILED, LOGIN.into()),
    }
}

/// The failure of the last attempt before a time-out, or else the error itself.
fn cause(error: &Error) -> &Error {
    failure::causes(error).find(|it| it.kind() != ErrorKind::Timeout).unwrap_or(error)
}

fn location(address: &str, ip: SocketAddr) -> String {
    if address == ip.to_string() { address.into() } else { format!("{address} ({})", ip.ip()) }
}

fn name(cluster: &ClusterDescription) -> String {
    format!("cluster {}", cluster.cluster_id.as_deref().unwrap_or("without an id"))
}
