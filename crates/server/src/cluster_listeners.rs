//! Compares the listeners of this broker with those of the others in its cluster.

use std::sync::Arc;

use ottla_health::catalogue::LISTENERS_DIFFER;
use ottla_storage::{
    ClusterView, Node,
    conditions::{Case, Conditions},
};
use tokio::sync::watch;

/// Compares them again whenever the cluster changes.
pub(crate) async fn follow(id: i32, mut views: watch::Receiver<Arc<ClusterView>>, conditions: Conditions) {
    loop {
        let view = views.borrow_and_update().clone();
        compare(id, &view.nodes, &conditions);
        if views.changed().await.is_err() {
            return;
        }
    }
}

fn compare(id: i32, nodes: &[Node], conditions: &Conditions) {
    let Some(own) = nodes.iter().find(|node| node.id == id) else { return };
    let case = |other: &Node| {
        let fault = same_address(own, other).or_else(|| lacks(own, other)).or_else(|| lacks(other, own))?;
        Some(Case::new(&format!("brokers {id} and {}", other.id), &fault))
    };
    conditions.set(&LISTENERS_DIFFER, nodes.iter().filter(|node| node.id != id).filter_map(case).collect());
}

fn same_address(own: &Node, other: &Node) -> Option<String> {
    let mut endpoints = other.endpoints.iter();
    let same =
        endpoints.find(|it| own.endpoints.iter().any(|own| (&own.host, own.port) == (&it.host, it.port)))?;
    Some(format!("broker {} also advertises {}:{}", other.id, same.host, same.port))
}

fn lacks(node: &Node, other: &Node) -> Option<String> {
    let missing =
        other.endpoints.iter().find(|it| node.endpoints.iter().all(|own| own.listener != it.listener))?;
    Some(format!("broker {} has no listener {}", node.id, missing.listener))
}

#[cfg(test)]
mod tests {
    use ottla_storage::{Endpoint, ManualClock};

    use super::*;

    #[test]
    fn a_broker_warns_of_listeners_that_do_not_fit_its_cluster() {
        let node = |id, listeners: &[(&str, u16)]| {
            let endpoint =
                |&(name, port): &(&str, u16)| Endpoint { listener: name.into(), host: "h".into(), port };
            Node { id, zone: None, endpoints: listeners.iter().map(endpoint).collect() }
        };
        let conditions = Conditions::new(Arc::new(ManualClock::at(0)));
        for (listeners, expected) in [
            (&[("A", 2)][..], &[][..]),
            (&[("A", 1)], &["broker 1 also advertises h:1"]),
            (&[("B", 2)], &["broker 2 has no listener A"]),
            (&[("A", 2), ("B", 3)], &["broker 1 has no listener B"]),
            (&[("A", 2)], &[]),
        ] {
            compare(2, &[node(1, &[("A", 1)]), node(2, listeners)], &conditions);
            assert_eq!(
                Vec::from_iter(conditions.cases("listeners-differ").into_iter().map(|it| it.detail)),
                expected
            );
        }
    }
}
