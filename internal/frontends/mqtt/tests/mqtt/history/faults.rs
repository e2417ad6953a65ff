//! The faults of whole brokers and servers. The simulation itself injects those of single calls.

use ottla_storage_sim::{Faults, SimHost};

use super::{BROKERS, Run, check::History, clients::try_connect};
use crate::{
    client::{Client, Got, Hello, Message, PUBACK},
    site::{Kind, Member, Site, pause},
};

#[derive(Clone, Copy, Debug)]
enum Fault {
    Stop,
    Kill,
    Freeze,
    NoDatabase,
    NoBucket,
    NoBucketForAll,
    Failover,
}

/// Injects one fault, mostly into the active broker, and ends it.
pub fn inject(run: &Run, site: &mut Site, round: usize, history: &mut History) {
    use Fault::{Failover, Freeze, Kill, NoBucket, NoBucketForAll, NoDatabase, Stop};
    // Without this wait, the fault can hit the takeover after the last one.
    let at =
        if round == 0 || run.below(4) > 0 { site.active_index() } else { run.below(BROKERS as u64) as usize };
    pause(run.below(500));
    let mut witness = connect(&site.members[at]);
    let mark = format!("marks/{round}");
    if witness.as_mut().is_some_and(|it| is_acknowledged(it, &Message::retained(&mark, "0", 1), || {})) {
        history.marks.push(mark);
    }
    let host = site.members[at].host.clone();
    let outage_ms = run.pick(&[300, 3000, 7000]);
    let fault = run.pick(&[Stop, Kill, Kill, Freeze, NoDatabase, NoBucket, NoBucketForAll, Failover]);
    println!("{fault:?} of broker {}", site.members[at].broker.broker().settings().node_id);
    let set: fn(&SimHost, bool) = match fault {
        Stop | Kill => {
            if matches!(fault, Kill) {
                host.disconnect();
            }
            site.members.remove(at);
            run.announce(site);
            pause(run.below(1000));
            // A broker does not start if one of its first calls fails.
            site.cluster.set_faults(Faults::default());
            site.join(Kind::Mqtt);
            return run.announce(site);
        }
        Failover => return site.cluster.fail_over(),
        NoBucketForAll => {
            site.members.iter().for_each(|it| it.host.set_reaches_bucket(false));
            pause(2 * outage_ms);
            return site.members.iter().for_each(|it| it.host.set_reaches_bucket(true));
        }
        Freeze => SimHost::set_frozen,
        NoDatabase => |host, is_out| host.set_reaches_database(!is_out),
        NoBucket => |host, is_out| host.set_reaches_bucket(!is_out),
    };
    set(&host, true);
    pause(outage_ms);
    let probe = Message::new("probe", "0", 1);
    let mut others =
        (0..BROKERS).filter(|other| *other != at).filter_map(|other| connect(&site.members[other]));
    match witness.filter(|_| others.any(|mut other| is_acknowledged(&mut other, &probe, || {}))) {
        Some(mut witness) => history.probes.push(is_acknowledged(&mut witness, &probe, || set(&host, false))),
        None => set(&host, false),
    }
}

fn connect(member: &Member) -> Option<Client> {
    Some(try_connect(member.broker.mqtt_address(), &Hello::new(""), 2000)?.0)
}

fn is_acknowledged(client: &mut Client, message: &Message, meanwhile: impl FnOnce()) -> bool {
    client.send_message(message);
    meanwhile();
    client.receive() == Got::Ack(PUBACK, message.id, 0)
}
