//! `ottla init`, `ottla profile` and `ottla user add --client-config`, as a new user runs them.

use std::{fs, time::Duration};

use ottla_server::authority::Authority;
use rustls::pki_types::UnixTime;

use super::shell::Shell;
use crate::serve::process::Ottla;

const PROFILES: &str = ".config/ottla/profiles.toml";

/// A shell without `OTTLA_BOOTSTRAP`, since an empty variable counts as unset.
fn shell() -> Shell {
    Shell::new("")
}

/// Starts the broker of `ottla init --secure 127.0.0.1`, but on a free port.
fn start(shell: &Shell) -> Ottla {
    shell.check("sed -i.old '/^advertise/d' ottla.toml", "");
    let args = "--config ottla.toml --listen SASL_SSL://127.0.0.1:0 --set http.listen=off";
    let broker = Ottla::start_on(shell.dir.path(), &Vec::from_iter(args.split(' ')));
    shell.check(&format!("sed -i.old s/127.0.0.1:9092/{}/ {PROFILES}", broker.addresses[0]), "");
    broker
}

#[test]
fn a_program_reaches_a_secured_broker_with_its_printed_configuration() {
    let shell = shell();
    shell.check(
        "ottla init --secure 127.0.0.1 | grep -e serve -e '  data'",
        "  data          ottla-data (empty; [..])\n  ottla serve --config ottla.toml",
    );
    let secret = format!("ls -l ottla.toml tls/ca.key tls/broker.pem {PROFILES} | cut -c1-10 | uniq");
    shell.check(&secret, "-rw-------");
    let broker = start(&shell);
    shell.check("ottla topic create orders", "Created topic orders.");

    shell.check(
        "ottla user add shop --topic orders --client-config java > java; ls -l java | cut -c1-10",
        "Added shop.\nshop may produce to orders, and consume in the group shop.\n-r--------",
    );
    shell.check("echo tea | ottla produce orders -F java", "Wrote 1 record to orders.");
    shell.check("ottla topic delete orders -y -F java 2>/dev/null", "[exit 7]");
    shell.check(
        "ottla user add shop --client-config java --save java",
        "ottla: nothing was changed\n  shop exists. [..] Confirm with --yes.\n[exit 6]",
    );
    shell.check(
        "ottla user add other --client-config java --save java",
        "ottla: nothing was changed\n  java may have the only copy of a password. [..]\n[exit 6]",
    );
    shell.check(
        "ottla user add shop --client-config java --save missing/java --yes",
        "ottla: cannot write missing/java: [..]\n[exit 1]",
    );
    shell.check("ottla consume orders -n 1 -F java", "tea");
    shell.check(
        "chmod 644 java; ottla user add shop --client-config java --save java --yes; ls -l java* | cut -c1-10; ottla consume orders -n 1 -F java",
        "Changed the password of shop.\n-rw-r-----\ntea",
    );

    shell.check("ottla user add till -t orders --client-config librdkafka > kcat 2>/dev/null", "");
    shell.check("ottla consume orders -n 1 -F kcat", "tea");
    shell.check(
        "ottla user add leak --client-config librdkafka -X ssl.ca.location=tls/broker.pem",
        "ottla: tls/broker.pem has a private key, which the program must not get\n[..]\n[exit 2]",
    );
    shell.check(
        r#"echo 'é"\x' | ottla user add odd -t orders --client-config java --ask-password > odd 2>/dev/null
           grep -o 'password=.*' odd; ottla consume orders -n 1 -F odd"#,
        "password=\"\\u00e9\\\\\"\\\\\\\\x\";\ntea",
    );
    for kind in ["sarama", "franz-go"] {
        shell.check(
            &format!(
                r#"ottla user add till --client-config {kind} --yes >kafka.go 2>err
                password=$(sed -n 's/.*KAFKA_PASSWORD=//p' err); grep -cF -e "$password" kafka.go
                grep -c 'Getenv("KAFKA_PASSWORD")' kafka.go; ottla consume orders -n 1 -F kcat -X "sasl.password=$password""#
            ),
            "0\n1\ntea",
        );
    }
    shell.check("grep '^#' java", "# Certificates in PEM need Kafka's client 2.7 or later.");
    for (arguments, fault) in [
        ("'*' -t orders", "in a permission, the name * stands for all users"),
        ("list -t a,b", "\"a,b\" cannot be the name of a Kafka topic"),
    ] {
        let command = format!("ottla user add {arguments} --client-config java");
        shell.check(&command, &format!("ottla: {fault}\n  [..]\n[exit 2]"));
    }
    shell.check(
        "ottla user add device --client-config mqtt; ottla user list -o plain | cut -f1 | xargs",
        "ottla: the broker has no fixed port for MQTT\n  Add [..]\nadmin odd shop till",
    );
    shell.check(
        "echo 'secret ' | ottla user add User:x --client-config librdkafka --ask-password",
        "warning: [..] User:User:x in permissions. [..]\nottla: nothing was changed\n  The password begins or ends with a space. [..]\n[exit 6]",
    );
    shell.check(
        "echo secret | ottla user add lamp -t 'mqtt:lamps/#'",
        "Added lamp.\nlamp may publish and subscribe to the MQTT topics that match lamps/# (permission mqtt+:lamps/#).",
    );
    shell.check(
        "mkfifo pipe; exec 3<>pipe 4>pipe 3<&-; ottla user add lost --client-config java >&4",
        "ottla: cannot write the configuration: [..]\n  Added lost. To get its configuration, [..]\n[exit 1]",
    );
    shell.check(
        "ottla profile add j -F java >/dev/null; ottla profile list -o plain | cut -f4",
        "admin\nshop",
    );
    shell.check(
        &format!("ottla topic list -b {}", broker.addresses[0]),
        "ottla: [..]requires TLS[..]\n  The command did not use the profile [..] add --profile 127.0.0.1.\n[exit 7]",
    );
}

/// Runs `ottla init`, and replaces its certificates with some that are so many days old.
fn init_days_ago(days: u32) -> Shell {
    let shell = shell();
    shell.check("ottla init --secure 127.0.0.1 >/dev/null", "");
    let long_ago = Duration::from_secs(UnixTime::now().as_secs()) - Duration::from_secs(86_400) * days;
    let authority = Authority::generate(long_ago).unwrap();
    for (file, text) in [
        ("tls/ca.crt", authority.certificate_pem().into()),
        (".config/ottla/127.0.0.1-ca.crt", authority.certificate_pem().into()),
        ("tls/ca.key", authority.key_pem()),
        ("tls/broker.pem", authority.issue(&["127.0.0.1".into()], long_ago).unwrap()),
    ] {
        fs::write(shell.dir.path().join(file), text).unwrap();
    }
    shell
}

#[test]
fn a_broker_renews_an_expired_certificate_before_it_serves() {
    let shell = init_days_ago(700);
    let _broker = start(&shell);
    shell.check("ottla user list -o plain | cut -f1; grep -c 'renewed the certificate' log", "admin\n1");
}

#[test]
fn the_doctor_reports_a_failed_renewal_once() {
    for (days, code) in [(280, "certificate-not-renewed"), (400, "certificate-expired")] {
        let shell = init_days_ago(days);
        shell.check("rm tls/ca.key", "");
        let _broker = start(&shell);
        shell.check(
            "ottla doctor -o plain --timeout 50s | grep -v ^disks | grep finding | cut -f3
             grep -c 'cannot renew.*ca.key' log",
            &format!("{code}\n1"),
        );
    }
}

#[test]
fn init_overwrites_nothing_and_leaves_nothing_after_a_failure() {
    let shell = shell();
    shell.check(
        "mkdir tls; ottla init --secure a.example; ls -A; rmdir tls",
        "ottla: [..]/tls exists; nothing was changed\n  [..]\ntls",
    );
    shell.check(
        "echo = > bad; OTTLA_PROFILES=bad ottla init --secure a.example; ls -A",
        "ottla: bad:1: [..]\nbad",
    );
    for host in ["0.0.0.0", "a.example:0", "https://a.example", "a b", "*.example", ""] {
        shell.check(&format!("ottla init --secure '{host}' 2>/dev/null"), "[exit 2]");
    }
    shell.check(
        "ottla init --mqtt >/dev/null; cp ottla.toml first; ottla init --secure a.example; cmp first ottla.toml",
        "ottla: [..]/ottla.toml exists; nothing was changed\n  [..]",
    );
    // The examples in the comments are valid.
    shell.check(
        r"sed 's/^#\([^ ]\)/\1/' first > all.toml; ottla serve --config all.toml --show-config | grep -c all.toml:",
        "6",
    );
    shell.check(
        "for dir in a b; do mkdir $dir; (cd $dir; ottla init --secure '[::1]:9093,b.example' >/dev/null); done
         ottla profile list -o plain; grep -v '#' b/tls/names.txt | xargs; grep ^listen b/ottla.toml",
        "::1\tno\t[::1]:9093\tadmin\n::1-2\tyes\t[::1]:9093\tadmin\n\
         ::1 b.example localhost 127.0.0.1\nlisten = \"SASL_SSL://[::1]:9093\"",
    );
}

#[test]
fn editing_profiles_keeps_the_comments_and_the_other_profiles() {
    let shell = shell();
    let path = shell.dir.path().join(PROFILES);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    let old = "[old]\r\nbootstrap.servers = [\r\n  'a',\r\n]\r\n";
    let kept = "# About the next.\r\n[kept] # ours\r\nbootstrap.servers = 'b' # here\r\n";
    fs::write(&path, format!("\u{feff}# Mine.\r\n{old}{kept}[old.sasl]\r\nusername = 'u'")).unwrap();
    shell.check("ottla profile use old", "Commands now use the profile old.");
    shell.check("ottla profile use kep", "ottla: [..] has no profile kep\n  Did you mean kept?\n[exit 8]");
    shell.check("ottla profile add kept", "ottla: [..] already has a profile kept\n  [..]\n[exit 1]");
    shell.check("ottla profile add typo -X sasl.usernam=u 2>/dev/null", "[exit 2]");
    shell.check(
        "ottla profile add lost -X ssl.ca.location=lost.crt",
        "ottla: cannot use the file of ssl.ca.location: No such file [..]\n  [..]\n[exit 2]",
    );
    shell.check("ottla profile remove old 2>/dev/null", "[exit 6]");
    shell.check("ottla profile remove old -y", "Removed the profile old.");
    shell.check(
        r#"echo 'p"w' | ottla profile add a.b -b c --use -X security.protocol=SASL_PLAINTEXT \
             -X sasl.mechanism=PLAIN -X sasl.username=u; ottla profile list -o plain"#,
        "Added the profile a.b. Commands now use it.\na.b\tyes\tc:9092\tu\nkept\tno\tb:9092\t-",
    );
    let added = "[\"a.b\"]\r\n\"bootstrap.servers\" = \"c:9092\"\r\n\"sasl.mechanism\" = \"PLAIN\"\r\n\
                 \"sasl.password\" = \"p\\\"w\"\r\n\"sasl.username\" = \"u\"\r\n\"security.protocol\" = \"SASL_PLAINTEXT\"\r\n";
    let expected = format!("current-profile = \"a.b\"\r\n\r\n# Mine.\r\n{kept}\r\n{added}");
    assert_eq!(fs::read_to_string(&path).unwrap(), expected);
}

#[test]
fn the_current_profile_applies_only_if_nothing_else_names_a_cluster() {
    let shell = shell();
    let broker = ottla_testing_internal::TestBroker::start(&[]);
    let address = broker.address();
    // Any command that uses this profile fails before it connects.
    let profiles = "current-profile = 'p'\\n[p]\\nunknown = 1\\n";
    shell.check(&format!("mkdir -p .config/ottla; printf \"{profiles}\" > {PROFILES}"), "");
    shell.check("ottla topic list 2>/dev/null", "[exit 2]");
    for command in [
        format!("ottla topic list -b {address}"),
        format!("OTTLA_BOOTSTRAP={address} ottla topic list"),
        format!("ottla topic list -X metadata.broker.list={address}"),
        format!("echo bootstrap.servers={address} > file; ottla topic list -F file"),
    ] {
        shell.check(&format!("{command} -o json"), "[]");
    }
    shell
        .check(&format!("ottla profile use --none; head -1 {PROFILES}"), "Commands now use no profile.\n[p]");
}
