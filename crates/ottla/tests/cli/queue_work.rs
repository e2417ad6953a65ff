//! `ottla queue work` with programs and URLs that are slow, fail or hang.

use std::{
    fs,
    io::{BufRead, BufReader, Read, Write},
    net::TcpListener,
    thread,
};

use ottla_server::Server;
use ottla_testing_internal::TestBroker;

use super::shell::Shell;

/// `./job` notes its start in the file `started`. A job named `slow` then waits for the file `go`.
const JOB: &str = r#"#!/bin/bash
job=$(cat); echo "$job $OTTLA_JOB_DELIVERY" >> started
while [[ $job = slow && ! -e go && $SECONDS -lt 60 ]]; do sleep 0.05; done"#;
/// Prints the numbers of unfinished, running, accepted and retried jobs.
const COUNTS: &str = "ottla queue describe q -o plain | grep -v partitions | cut -f3,4,6,7 | xargs";

fn prepare(bootstrap: impl ToString, flags: &str) -> Shell {
    let shell = Shell::new(bootstrap);
    shell.check(&format!("echo '{JOB}' > job; chmod +x job"), "");
    shell.check(&format!("ottla queue create q --set share.retry.backoff.ms=10 {flags} >/dev/null"), "");
    shell
}

/// The queue `q` has a job for each word.
fn start(jobs: &str, flags: &str) -> (TestBroker, Shell) {
    let broker = TestBroker::start(&["group.share.min.record.lock.duration.ms=1000"]);
    let shell = prepare(broker.address(), flags);
    shell.check(&format!("for job in {jobs}; do echo $job; done | ottla produce q -q"), "");
    (broker, shell)
}

/// A script that waits for these [`COUNTS`].
fn until(counts: &str) -> String {
    format!("eventually '{COUNTS} | grep -x \"{counts}\"'")
}

#[test]
fn a_slow_job_keeps_its_lock_and_delays_no_other() {
    let (_broker, shell) = start("slow {1..20}", "--set share.record.lock.duration.ms=2000");
    let others_are_done = until("1 1 20 0");
    shell.check(
        &format!(
            "ottla queue work q -j 2 --idle 0s -- ./job & {others_are_done}; sleep 2.5; touch go; wait $!"
        ),
        "Jobs accepted: 21, failed: 0, rejected: 0.",
    );
    shell.check(COUNTS, "0 0 21 0");
}

#[test]
fn a_signal_lets_the_running_jobs_finish_and_leaves_the_others_untouched() {
    for signal in ["TERM", "INT"] {
        let (_broker, shell) = start("slow slow 3 4", "");
        // A terminal sends Ctrl-C to the whole process group.
        let script = format!(
            "set -m; ottla queue work q -j 2 -- ./job 2>log & set +m; eventually '[ $(wc -l < started) = 2 ]'; {COUNTS}
             kill -{signal} -- -$!; eventually 'grep Finishing log'; touch go; wait $! && {COUNTS}"
        );
        shell.check(&script, "4 2 0 0\n2 0 2 0");
    }
}

#[test]
fn a_second_signal_kills_the_running_jobs() {
    let (_broker, shell) = start("a", "");
    // The pipe ends only when the job has.
    let script = "{ ottla queue work q -- sh -c 'touch started; sleep 50; echo survived' 2>log & eventually 'ls started'
        eventually '! kill $!'; wait $!; } | cat";
    shell.check(script, "[exit 130]");
}

#[test]
fn a_program_that_cannot_start_uses_no_delivery() {
    let (_broker, shell) = start("a", "");
    shell.check(
        r"touch data; echo true > bare; echo '#!/usr/bin/env absent' > env; printf '#!/bin/sh\r\n' > dos; chmod +x bare env dos",
        "",
    );
    for (program, reason) in [
        ("./absent", "No such file[..]"),
        ("true; true", "it is not in $PATH"),
        ("./data", "it is not executable"),
        ("./", "it is no file"),
        ("./bare", "a script needs a first line such as #!/bin/sh"),
        ("./env", "its interpreter absent: it is not in $PATH"),
        ("./dos", r"its interpreter /bin/sh\r: No such file[..]"),
    ] {
        let expected = format!("ottla: cannot run {program}: {reason}\n  [..]\n[exit 2]");
        shell.check(&format!("ottla queue work q -- '{program}'"), &expected);
    }
    let script = format!(
        "ottla queue work q -- ./job 2>log & {}; mv job away; eventually 'grep \"Taking no jobs\" log'
         echo b | ottla produce q -q; mv away job; {}; kill $!; wait $! && cat started",
        until("0 0 1 0"),
        until("0 0 2 0")
    );
    shell.check(&script, "a 1\nb 1");
}

#[test]
fn a_large_binary_job_arrives_whole_and_need_not_be_read() {
    let (_broker, shell) = start("", "");
    fs::write(shell.dir.path().join("large"), Vec::from_iter((0..=255).cycle().take(900_000))).unwrap();
    for (program, output) in
        [("cmp - large", ""), ("echo '$HOME;'", "$HOME;\n"), ("printenv OTTLA_JOB_KEY", "k\n")]
    {
        shell.check(
            &format!("ottla produce q large --key k -q; ottla queue work q --idle 1s -o plain -- {program}"),
            &format!("{output}q\t1\t0\t0"),
        );
    }
}

#[test]
fn a_program_that_outlives_its_worker_still_reads_the_whole_job() {
    let (_broker, shell) = start("", "");
    fs::write(shell.dir.path().join("large"), "x".repeat(300_000)).unwrap();
    let script = "ottla produce q large -q
        { ottla queue work q -- sh -c 'kill -9 $PPID; wc -c'; true; } 2>log | xargs";
    shell.check(script, "300000");
}

#[test]
fn a_new_queue_tries_a_job_ten_times() {
    let (_broker, shell) = start("a", "--set share.retry.backoff.max.ms=10");
    let script =
        format!("ottla queue work q -- false 2>log & {}; kill $!; wait $!; tail -1 log", until("0 0 0 9"));
    shell.check(&script, "Jobs accepted: 0, failed: 10, rejected: 0.");
}

#[test]
fn a_job_that_hangs_or_crashes_is_tried_again() {
    let (_broker, shell) = start("a", "");
    let job =
        "case $OTTLA_JOB_DELIVERY in 1) (sleep 50; echo survived) & wait;; 2) kill -9 $$;; 3) exit 3;; esac";
    shell.check(
        &format!(
            "ottla queue work q --job-timeout 2s -- sh -c '{job}' & {}; kill $!; wait $!",
            until("0 0 1 3")
        ),
        "Job 0 of q:0 failed in delivery 1: it ran for longer than --job-timeout\n\
         Job 0 of q:0 failed in delivery 2: signal: 9 (SIGKILL)\n\
         Job 0 of q:0 failed in delivery 3: exit code 3\n\
         Jobs accepted: 1, failed: 3, rejected: 0.",
    );
}

#[test]
fn only_a_status_of_2xx_accepts_a_job() {
    let (_broker, shell) = start("hello", "");
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/send", listener.local_addr().unwrap());
    let server = thread::spawn(move || {
        [None, Some(302), Some(500), Some(204)].map(|status| {
            let (mut stream, mut request) = (BufReader::new(listener.accept().unwrap().0), String::new());
            while stream.read_line(&mut request).unwrap() > 2 {}
            stream.by_ref().take(5).read_to_string(&mut request).unwrap();
            match status {
                Some(status) => write!(stream.get_mut(), "HTTP/1.1 {status} X\r\n\r\n").unwrap(),
                None => assert_eq!(stream.read(&mut [0]).unwrap(), 0),
            }
            request
        })
    });
    let flags = format!("--job-timeout 2s --url {url} -H 'Content-Type: text/plain'");
    shell.check(
        &format!("ottla queue work q {flags} & {}; kill $!; wait $!", until("0 0 1 3")),
        "[..]: no response within --job-timeout\n[..]: status 302\n[..]: status 500\nJobs accepted: 1, [..]",
    );
    let [.., last] = server.join().unwrap();
    for part in ["POST /send ", "content-type: text/plain\r", "ottla-job-delivery: 4\r", "\r\n\r\nhello"] {
        assert!(last.contains(part), "{last}");
    }
}

#[test]
fn a_wrong_url_or_header_is_refused() {
    // The queue is empty, so nothing could be posted.
    let (_broker, shell) = start("", "");
    for flags in ["localhost:3000", "http://localhost:300000", "http://localhost:3000 -H secret"] {
        shell.check(&format!("ottla queue work q --url {flags}"), "ottla: --[..] needs [..]\n[exit 2]");
    }
}

#[test]
fn a_worker_outlasts_a_restart_of_the_broker() {
    let site = Server::builder().temporary().faults(true).start_blocking().unwrap();
    let (shell, id) = (prepare(site.bootstrap(), ""), site.brokers()[0].0);
    let script = "echo slow | ottla produce q -q; ottla queue work q -- ./job 2>log &
        eventually '[ $(wc -l < started) = 3 ]'; kill $!; wait $! && cut -d' ' -f1 started | sort";
    thread::scope(|scope| {
        scope.spawn(|| shell.check(script, "after\nslow\nslow"));
        shell.check("eventually 'grep slow started'", "");
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(site.faults().kill(id)).unwrap();
        shell.check("eventually 'grep \"may run again\" log'; touch go", "");
        runtime.block_on(site.faults().restart(id)).unwrap();
        shell.check("echo after | ottla produce q -q", "");
    });
    // The broker counts a retry if it sees the connection close before it dies.
    shell.check(COUNTS, "0 0 2 [..]");
}

#[test]
fn in_a_cluster_a_worker_holds_only_its_running_jobs() {
    let site = Server::builder().temporary().brokers(3).start_blocking().unwrap();
    let shell = prepare(site.bootstrap(), "-p 12");
    shell.check("for p in {0..11}; do echo slow | ottla produce q -q -p $p; done", "");
    let script = format!(
        "ottla queue work q -j 2 -- ./job & {}; touch go; {}; kill $!; wait $!",
        until("12 2 0 0"),
        until("0 0 12 0")
    );
    shell.check(&script, "Jobs accepted: 12, failed: 0, rejected: 0.");
}
