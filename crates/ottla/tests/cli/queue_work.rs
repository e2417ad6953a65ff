//! `ottla queue work` with programs and URLs that are slow, fail or hang.

use std::{
    fs,
    io::{BufRead, BufReader, Read, Write},
    net::{SocketAddr, TcpListener},
    thread,
    time::Instant,
};

use ottla_server::Server;
use ottla_testing_internal::TestBroker;
use tokio::net::TcpSocket;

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
        { ottla queue work q -- sh -c 'trap \"\" TERM; kill -9 $PPID; wc -c'; true; } 2>log | xargs";
    shell.check(script, "300000");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "only Linux tells a program that its parent has died")]
fn a_program_stops_when_its_worker_is_killed() {
    let (_broker, shell) = start("a", "");
    let job = r#"trap "echo stopped; exit" TERM; kill -9 $PPID; for i in $(seq 300); do sleep 0.1; done"#;
    shell.check(&format!("{{ ottla queue work q -- sh -c '{job}'; true; }} 2>log | xargs"), "stopped");
}

#[test]
fn a_job_that_the_system_cannot_start_keeps_its_only_delivery() {
    let (_broker, shell) = start("a b", "-p 1 --set share.delivery.count.limit=1");
    // The first job leaves a program whose interpreter is missing.
    let script = r##"printf '#!/bin/sh\nprintf "#!/absent\\n" > next; chmod +x next; mv next once\n' > once; chmod +x once
        ottla queue work q -- ./once 2>log; echo $?; grep -c 'has not started' log
        ottla queue work q --idle 1s -- ./job 2>log; cat started"##;
    shell.check(script, "1\n1\nb 1");
    shell.check(COUNTS, "0 0 2 0");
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
    let (_broker, shell) = start("", "");
    shell.check("echo hello | ottla produce q -q -H trace_id=7", "");
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/send", listener.local_addr().unwrap());
    let server = thread::spawn(move || {
        // The worker first tries to connect.
        listener.accept().unwrap();
        [None, Some(302), Some(500), Some(204)].map(|status| {
            let mut stream = BufReader::new(listener.accept().unwrap().0);
            let mut request = String::new();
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
    for part in [
        "POST /send ",
        "content-type: text/plain\r",
        "ottla-job-delivery: 4\r",
        "ottla-job-header-trace-id: 7\r",
        "\r\n\r\nhello",
    ] {
        assert!(last.contains(part), "{last}");
    }
}

/// Keeps a port from other tests, and refuses connections unless it listens.
fn bind_shared(address: SocketAddr) -> TcpSocket {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseport(true).unwrap();
    socket.bind(address).unwrap();
    socket
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "only Linux refuses connections to a bound port")]
async fn a_url_that_refuses_connections_uses_no_delivery() {
    let (_broker, shell) = thread::spawn(|| start("a", "")).join().unwrap();
    let reserved = bind_shared(([127, 0, 0, 1], 0).into());
    let address = reserved.local_addr().unwrap();
    let work = format!("ottla queue work q --url http://{address}/");
    shell.check(
        &format!("{work} --idle 0s 2>&1 | grep ^ottla"),
        "ottla: cannot connect to the URL: [..]\n[exit 1]",
    );
    let script = format!("{work} 2>log & {}; kill $!; wait $!; tail -1 log", until("0 0 2 0"));
    thread::scope(|scope| {
        scope.spawn(|| shell.check(&script, "Jobs accepted: 2, failed: 0, rejected: 0."));
        // The first outage begins before the worker has a job, and the second one meets a job.
        for outage in 1..=2 {
            shell.check(&format!("eventually 'grep -c \"Taking no jobs\" log | grep -x {outage}'"), "");
            let listener = bind_shared(address).listen(8).unwrap().into_std().unwrap();
            listener.set_nonblocking(false).unwrap();
            let mut streams = listener.incoming().map(Result::unwrap);
            let mut stream = streams.find(|it| it.peek(&mut [0]).unwrap() > 0).unwrap();
            stream.write_all(b"HTTP/1.1 204 X\r\n\r\n").unwrap();
            stream.read_to_end(&mut Vec::new()).unwrap();
            drop(listener);
            if outage == 1 {
                shell.check("echo b | ottla produce q -q", "");
            }
        }
    });
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "only Linux refuses connections to a bound port")]
fn a_job_that_waits_for_its_url_keeps_its_only_delivery() {
    let (_broker, shell) = start("", "--set share.delivery.count.limit=1");
    let reserved = bind_shared(([127, 0, 0, 1], 0).into());
    let address = reserved.local_addr().unwrap();
    let listener = socket_listener(address);
    let script = format!(
        "ottla queue work q --job-timeout 2s --url http://{address}/ 2>log &
        eventually 'grep \"has not started\" log'; kill $!; wait $!; ottla queue work q --idle 1s -- ./job 2>log; cat started"
    );
    thread::scope(|scope| {
        scope.spawn(|| shell.check(&script, "a 1"));
        // Only the worker's first attempt to connect succeeds.
        drop((listener.accept().unwrap(), listener));
        shell.check("echo a | ottla produce q -q", "");
    });
}

fn socket_listener(address: SocketAddr) -> TcpListener {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let listener = runtime.block_on(async { bind_shared(address).listen(8).unwrap().into_std().unwrap() });
    listener.set_nonblocking(false).unwrap();
    listener
}

#[test]
fn a_program_gets_the_headers_that_are_short_texts_and_the_names_of_the_others() {
    let (_broker, shell) = start("", "");
    shell.check(
        r"echo a | ottla produce q -q --key $'a\tb' -H trace-id=1 -H trace-id='$(id) é' -H PATH=x -H null -H lines=$'a\nb' -H long=$(seq -s , 999)
        OTTLA_JOB_HEADER_OLD=1 ottla queue work q --idle 1s -o plain -- env | grep -E '^OTTLA_JOB_(HEADER|KEY|OMITTED)'",
        "OTTLA_JOB_HEADER_PATH=x\nOTTLA_JOB_HEADER_TRACE_ID=$(id) é\n\
         OTTLA_JOB_OMITTED=KEY,HEADER_LINES,HEADER_LONG,HEADER_NULL,HEADER_TRACE_ID",
    );
}

#[test]
fn an_idle_worker_waits_for_jobs_in_backoff() {
    let (_broker, shell) = start("a", "");
    shell.check(
        "ottla config set --group q share.retry.backoff.ms=3000 >out
        ottla queue work q --idle 1s -o plain -- sh -c '[ $OTTLA_JOB_DELIVERY = 2 ]' 2>log",
        "q\t1\t1\t0",
    );
}

#[test]
fn an_idle_worker_does_not_wait_for_paused_retries() {
    let (_broker, shell) = start("{1..10}", "-p 1");
    shell.check(
        "ottla config set --group q share.retry.backoff.ms=3600000 share.retry.backoff.max.ms=3600000 >out
        ottla queue work q --idle 1s -- false 2>&1 | grep ^ottla",
        "ottla: queue q has paused its retries, [..]\n[exit 1]",
    );
}

#[test]
fn unreadable_jobs_do_not_look_like_an_empty_queue() {
    let broker = TestBroker::in_memory(&[]);
    let shell = prepare(broker.address(), "-p 1");
    shell.check("echo a | ottla produce q -q", "");
    broker.memory_log("q", 0).set_broken(true);
    for command in ["queue work q -- true", "consume q --share q", "consume q"] {
        let warns = "eventually 'grep \"Still trying: fetching\" log'";
        shell.check(&format!("ottla {command} 2>log & {warns}; kill $!; wait $! && rm log"), "");
    }
    for command in [
        "queue work q --idle 0s -- true",
        "consume q --share q --idle 0s",
        "consume q --from beginning --idle 1s",
    ] {
        // `--idle` can pass before the broker has answered a fetch.
        shell.check(
            &format!("eventually '! ottla {command} 2>log'; grep ^ottla log"),
            "ottla: fetching [..]KAFKA_STORAGE_ERROR[..]",
        );
    }
}

#[test]
fn an_accept_that_the_broker_refuses_does_not_count() {
    let authorizer = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let broker = TestBroker::start(&[authorizer, "allow.everyone.if.no.acl.found=true"]);
    prepare(broker.address(), "").check(
        "echo a | ottla produce q -q
        ottla queue work q -- ottla acl add --user other --topic q --operation read &>log; echo $?; tail -2 log",
        "7\nOutcomes that the broker has not confirmed: 1. [..]\nJobs accepted: 0, failed: 0, rejected: 0.",
    );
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
    let shell = prepare(site.bootstrap(), "");
    let id = site.brokers()[0].0;
    let script = &format!(
        "echo slow | ottla produce q -q; ottla queue work q -- ./job 2>log &
        eventually '[ $(wc -l < started) = 2 ]'; {}; kill $!; wait $! && cut -d' ' -f1 started | sort",
        until("0 0 2 .")
    );
    thread::scope(|scope| {
        scope.spawn(|| shell.check(script, "after\nslow"));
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

#[test]
fn a_running_job_does_not_start_again_after_a_restart_of_the_broker() {
    let site = Server::builder().temporary().faults(true).start_blocking().unwrap();
    let shell = prepare(site.bootstrap(), "-p 1");
    let id = site.brokers()[0].0;
    let script = &format!(
        "echo slow | ottla produce q -q; ottla queue work q -j 3 -- ./job 2>log &
         eventually 'grep after started'; {}; touch go; {}; kill $!; wait $! && cut -d' ' -f1 started",
        until("1 1 1 ."),
        until("0 0 2 .")
    );
    thread::scope(|scope| {
        scope.spawn(|| shell.check(script, "slow\nafter"));
        shell.check("eventually 'grep slow started'", "");
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(site.faults().kill(id)).unwrap();
        runtime.block_on(site.faults().restart(id)).unwrap();
        shell.check("echo after | ottla produce q -q", "");
    });
}

#[test]
fn the_children_of_a_job_get_its_grace_period() {
    let (_broker, shell) = start("a", "--set share.delivery.count.limit=1");
    let job = r#"(trap "sleep 1; echo cleaned; exit" TERM; sleep 50 & wait) & wait"#;
    shell.check(&format!("ottla queue work q --job-timeout 2s --idle 0s -- sh -c '{job}' 2>log"), "cleaned");
}

#[test]
fn a_url_gets_the_content_type_and_can_ask_for_a_pause() {
    let (_broker, shell) = start("", "-p 1");
    shell.check("seq 2 | ottla produce q -q -H Content-Type=application/json", "");
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    let server = thread::spawn(move || {
        listener.accept().unwrap();
        ["429 X\r\nRetry-After: 2", "204 X", "500 X\r\nRetry-After: 2", "400 X\r\n\r\nno such user"].map(
            |response| {
                let mut stream = BufReader::new(listener.accept().unwrap().0);
                let mut request = String::new();
                while stream.read_line(&mut request).unwrap() > 2 {}
                stream.by_ref().take(1).read_to_string(&mut request).unwrap();
                assert!(request.contains("content-type: application/json\r"), "{request}");
                let arrived = Instant::now();
                write!(stream.get_mut(), "HTTP/1.1 {response}\r\n\r\n").unwrap();
                arrived
            },
        )
    });
    shell.check(
        &format!("ottla queue work q --url {url} --idle 1s --reject-on 400 --error-output -o plain 2>log"),
        "q\t1\t2\t1",
    );
    // The first status stops all jobs, and the third delays the only one that is left.
    let [first, second, third, fourth] = server.join().unwrap();
    assert!([second - first, fourth - third].iter().all(|it| it.as_secs() >= 2));
    shell.check("eventually 'ottla queue dead-letters q | grep 400'; ottla queue dead-letters q | grep -c '  no such user'", "1");
}

#[test]
#[ignore = "needs root with PID namespaces: run .ci/check-ignored"]
fn a_worker_that_is_process_1_reaps_orphans_and_stops_at_a_signal() {
    let broker = TestBroker::start(&[]);
    let shell = prepare(broker.address(), "-p 1");
    let job = "sh -c '(true &); sleep 1; ps -e -o stat= | grep -c Z; kill 1'";
    let work = format!("unshare --pid --fork --mount-proc ottla queue work q -o plain -- {job} 2>log");
    shell.check(&format!("echo a | ottla produce q -q; {work}; echo $?"), "0\nq\t1\t0\t0\n0");
}

#[test]
fn an_unusable_ssl_cert_file_is_named() {
    Shell::new("127.0.0.1:1").check(
        "SSL_CERT_FILE=missing.pem ottla queue work q --url https://127.0.0.1:1/",
        "ottla: cannot use the CA file missing.pem: [..]\n[exit 1]",
    );
}
