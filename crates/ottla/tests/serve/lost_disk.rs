//! A running broker loses its directory, and a new one continues an exactly-once pipeline from the bucket.

mod providers;

use std::{fs, net::SocketAddr, thread};

use ottla_client::{Error, Kafka, config::IsolationLevel};
use ottla_storage::{Clock, SystemClock};
use ottla_testing_internal::{Process, eventually, servers::S3Server};
use tokio::sync::oneshot;

use super::process::{Ottla, command, dir};
use crate::{cli::shell::Shell, http::web::Web};

#[test]
#[ignore = "needs MinIO: run .ci/check-cluster"]
fn an_exactly_once_pipeline_outlives_two_disks() {
    let store = S3Server::start();
    let url = store.new_url();
    let start = |flags: &[&str]| {
        let home = dir();
        let mut serve = command(home.path(), &["--listen=127.0.0.1:0", "--bucket", &url]);
        serve.args(["--set=http.listen=127.0.0.1:0", "--set=bucket.interval.ms=200"]);
        Web::of(Ottla::spawn(home.path(), serve.args(flags).envs(store.variables())), home)
    };
    let mut web = start(&[]);
    shell(&web).check("for topic in in out; do ottla topic create $topic -p 3; done >log 2>&1", "");
    for round in ["first", "second"] {
        let shell = shell(&web);
        let pipeline = Pipeline::start(web.broker.addresses[0]);
        let script = format!(
            "exec ottla produce in -q -K : < <(for n in {{1..20000}}; do echo $n:{round}-$n || break; sleep 0.01; done)"
        );
        let source = Process::spawn(shell.command("bash").args(["-c", &script])).unwrap();
        let before = committed(&web, "out").len();
        assert!(eventually(|| committed(&web, "out").len() > before + 100));
        let copied = committed(&web, "out");
        await_copy(&web);

        // The broker may create files meanwhile.
        assert!(eventually(|| fs::remove_dir_all(web.dir.path().join("ottla-data")).is_ok()));
        drop((web, source, pipeline));
        web = start(&["--restore"]);
        let restored = committed(&web, "out");
        let missing = Vec::from_iter(copied.iter().filter(|value| !restored.contains(value)));
        assert!(missing.is_empty(), "the {round} restore lacks {missing:?}, and has {restored:?}");
    }
    let _pipeline = Pipeline::start(web.broker.addresses[0]);
    // A repeated record would come before the last one of its partition.
    shell(&web).check("for p in 0 1 2; do echo last-$p | ottla produce in -q -p $p; done", "");
    let expected = committed(&web, "in");
    let _ = eventually(|| committed(&web, "out") == expected);
    assert_eq!(committed(&web, "out"), expected);
}

/// Copies `in` to `out`. Dropping it ends it as a crash would.
struct Pipeline {
    _stop: oneshot::Sender<()>,
}

impl Pipeline {
    fn start(broker: SocketAddr) -> Self {
        let (_stop, stopped) = oneshot::channel();
        thread::spawn(move || {
            tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
                tokio::select! {
                    outcome = transform(broker) => println!("the pipeline has ended: {outcome:?}"),
                    _ = stopped => {}
                }
            });
        });
        Self { _stop }
    }
}

/// The member is static, so that its successor need not wait for the end of its session.
async fn transform(broker: SocketAddr) -> Result<(), Error> {
    let kafka = Kafka::builder([broker.to_string()]).build()?;
    let mut producer = kafka.producer().transactional_id("pipeline").build_transactional().await?;
    let consumer = kafka.consumer().isolation_level(IsolationLevel::ReadCommitted).auto_commit(false);
    let mut member = consumer.group_id("pipeline").group_instance_id("only").subscribe(["in"])?;
    loop {
        let records = member.recv_batch().await?;
        let transaction = producer.begin().await?;
        for record in &records {
            let _delivery = transaction.enqueue(record.forward_to("out")).await?;
        }
        let next = (records.topic().clone(), records.partition(), records.next_offset());
        transaction.send_offsets(&member.group_metadata()?, [next]).await?;
        transaction.commit().await?;
    }
}

/// Waits until the broker reports that the bucket has the present moment.
fn await_copy(web: &Web) {
    let now = SystemClock::new().wall().0;
    assert!(eventually(|| web.get("/api/v1/findings")["backup"]["copied_at_ms"].as_i64() > Some(now)));
}

fn shell(web: &Web) -> Shell {
    Shell::new(web.broker.addresses[0])
}

/// The sorted committed values of a topic.
fn committed(web: &Web, topic: &str) -> Vec<String> {
    let arguments = ["consume", topic, "--from=beginning", "--read-committed", "--until=end"];
    let output = shell(web).command("timeout").args(["60", "ottla"]).args(arguments).output().unwrap();
    print!("{}", String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{}", output.status);
    let mut values = Vec::from_iter(String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned));
    values.sort();
    values
}
