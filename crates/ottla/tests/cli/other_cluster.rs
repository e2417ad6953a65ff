//! Commands whose cluster advertises an address that leads to another cluster.

use ottla_testing::Cluster;
use ottla_testing_internal::TestBroker;

use super::shell::Shell;

#[test]
fn no_command_uses_a_broker_of_another_cluster() {
    let other = TestBroker::start(&["node.id=1"]);
    let third = TestBroker::start(&[]);
    let named = Cluster::builder().nodes(1).topic("orders", 1).start();
    named.advertise(1, other.address());
    let shell = Shell::new(other.address());
    let named = named.address(1);
    let third = third.address();
    shell.check(
        "ottla topic create orders >/dev/null && echo tea | ottla produce orders",
        "Wrote 1 record to orders.",
    );
    for command in [
        format!("topic delete orders --yes -b {named}"),
        format!("config set --topic orders retention.ms=1 -b {named}"),
        format!("produce orders -b {named}"),
        format!("consume orders -b {named}"),
        format!("group list -b {named}"),
        format!("mirror run --from {named} --to {third}"),
        format!("mirror run --from {third} --to {named}"),
    ] {
        let line =
            format!("echo coffee | ottla {command} >said 2>&1 || grep -c -m1 'leads to the cluster' said");
        shell.check(&line, "1");
    }
    shell.check("ottla consume orders --from beginning --until end 2>/dev/null", "tea");
}
