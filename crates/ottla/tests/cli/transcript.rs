//! Golden tests. Each file in `transcripts/` starts with an empty broker and an empty directory.
//!
//! A line that starts with `$ ` is a command, and `> ` continues it. The following lines are its output, as
//! [`Shell::check`] compares it. A line that starts with `## ` is a comment. `UPDATE_DOCS=1` rewrites outputs that differ.
//!
//! If an Ottla cluster of three brokers prints something else, that follows after the line `--- in a cluster`.

use std::{env, fs, thread, time::Duration};

use ottla_testing_internal::TestBroker;
use parking_lot::Mutex;

use super::shell::{Shell, matches};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
const IN_A_CLUSTER: &str = "--- in a cluster\n";

macro_rules! transcripts {
    ($($name:ident)*) => {$(
        #[test]
        fn $name() {
            replay(stringify!($name));
        }
    )*};
}

transcripts! { topic config cluster group access doctor produce consume search transaction queue }

/// Apache Kafka has no registry, and a used registry would give out other ids.
#[test]
fn schema() {
    if env::var_os("OTTLA_SCRATCH_BROKER").is_none() {
        replay("schema");
    }
}

fn replay(name: &str) {
    let path = format!("{ROOT}/tests/cli/transcripts/{name}.txt");
    let text = fs::read_to_string(&path).unwrap();
    let mut updated = String::new();
    let mut differences = String::new();
    on_empty_broker(|shell| {
        let mut lines = text.split_inclusive('\n').peekable();
        while let Some(line) = lines.next() {
            updated += line;
            let Some(mut script) = line.strip_prefix("$ ").map(str::to_owned) else { continue };
            while let Some(line) = lines.next_if(|it| it.starts_with("> ")) {
                updated += line;
                script += &line[2..];
            }
            let is_output = |it: &&str| !it.starts_with("$ ") && !it.starts_with("## ");
            let outputs: String = std::iter::from_fn(|| lines.next_if(is_output)).collect();
            let [before, expected, after] = split_outputs(&outputs);
            let actual = run(shell, &script);
            updated += before;
            if matches(&actual, expected) {
                updated += expected;
            } else {
                differences += &format!("$ {script}{actual}--- expected:\n{expected}\n");
                updated.extend(actual.lines().map(|line| format!("{line}\n")));
                updated += if expected == "\n" || expected.ends_with("\n\n") { "\n" } else { "" };
            }
            updated += after;
        }
    });
    if env::var_os("UPDATE_DOCS").is_some() {
        return fs::write(path, updated).unwrap();
    }
    assert!(differences.is_empty(), "{differences}");
}

/// Returns the text before the expected output, that output, and the text after it.
fn split_outputs(outputs: &str) -> [&str; 3] {
    match outputs.find(IN_A_CLUSTER) {
        None => ["", outputs, ""],
        Some(at) if is_cluster() => {
            let (before, expected) = outputs.split_at(at + IN_A_CLUSTER.len());
            [before, expected, ""]
        }
        Some(at) => ["", &outputs[..at], &outputs[at..]],
    }
}

fn is_cluster() -> bool {
    env::var_os("OTTLA_SCRATCH_BROKER").is_some() && env::var("BROKER_COUNT").is_ok_and(|count| count != "1")
}

#[test]
fn the_terminal_in_the_readme_is_true() {
    let readme = fs::read_to_string(format!("{ROOT}/../../README.md")).unwrap();
    let terminal = readme.split("```").find_map(|block| block.strip_prefix("console\n$ ")).unwrap();
    on_empty_broker(|shell| {
        for (script, expected) in terminal.split("\n$ ").map(|step| step.split_once('\n').unwrap()) {
            shell.check(script, expected);
        }
    });
}

/// Runs the commands in the last column of a page's tables, in their order.
#[test]
fn the_counterparts_of_other_tools_run() {
    for page in ["migrate/from-kafka-tools", "reference/produce-consume"] {
        let text = fs::read_to_string(format!("{ROOT}/../../docs/{page}.md")).unwrap();
        let cells = text.lines().filter_map(|line| Some(line.strip_suffix("` |")?.rsplit_once(" | `")?.1));
        let scripts: Vec<_> =
            cells.filter(|it| it.contains("ottla ")).map(|it| it.replace(r"\|", "|")).collect();
        assert!(scripts.len() > 20, "{page}");
        on_empty_broker(|shell| {
            shell.check("ottla topic create orders -p 3 -r 1", "Created topic orders.");
            for script in scripts {
                let output = run(shell, &script);
                assert!(!output.contains("[exit "), "$ {script}\n{output}");
            }
        });
    }
}

fn run(shell: &Shell, script: &str) -> String {
    if env::var_os("OTTLA_SCRATCH_BROKER").is_some() {
        // Apache Kafka's brokers learn of a change after the controller has confirmed it.
        thread::sleep(Duration::from_millis(300));
    }
    shell.run(script)
}

fn on_empty_broker(test: impl FnOnce(&Shell)) {
    static EXTERNAL: Mutex<()> = Mutex::new(());
    let Ok(address) = env::var("OTTLA_SCRATCH_BROKER") else {
        let authorizer = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
        let broker = TestBroker::start(&[authorizer, "super.users=User:ANONYMOUS", "node.id=1"]);
        return test(&Shell::new(broker.address()));
    };
    let _turn = EXTERNAL.lock();
    let shell = Shell::new(address);
    for kind in ["group", "topic"] {
        let script = format!(
            "ottla {kind} list -o plain | cut -f1 | xargs -rd '\\n' ottla {kind} delete -y >/dev/null"
        );
        shell.check(&script, "");
    }
    test(&shell);
}
