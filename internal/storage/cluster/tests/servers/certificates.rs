//! The broker and psql give the same verdict on a server's certificate.

use std::{fs, process::Command};

use ottla_storage_cluster::{Postgres, meta::Database, objects::IncarnationId};
use ottla_testing_internal::servers::PostgresServer;

use super::site::AUTHORITY;

/// OpenSSL before 3.2 makes version 1 if there are no extensions.
const MAKE: &str = r#"
for it in ca twin server; do openssl ecparam -genkey -noout -name prime256v1 -out $it.key; done
for it in ca twin; do openssl req -x509 -key $it.key -subj /CN=authority -out $it; done
openssl req -new -key ca.key -subj /CN=authority | openssl x509 -req -signkey ca.key -days -1 -out old-ca
sign() { openssl req -new -key server.key -subj $2 | openssl x509 -req -CA ca -CAkey ca.key -set_serial 1 -out $1 "${@:3}"; }
sign plain /CN=localhost
sign expired /CN=localhost -days -1
sign two-names /CN=instance.invalid/CN=localhost
sign other /CN=localhost -extfile <(echo subjectAltName=DNS:instance.invalid)
sign client /CN=localhost -extfile <(echo extendedKeyUsage=clientAuth)
openssl req -x509 -key server.key -subj /CN=localhost -addext subjectAltName=DNS:localhost -out self
openssl req -x509 -key twin.key -subj /CN=localhost -addext subjectAltName=DNS:localhost -out self-twin
openssl req -x509 -key server.key -subj /CN=instance.invalid -out self-other
"#;

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn the_broker_accepts_and_refuses_certificates_as_psql_does() {
    let mut server = PostgresServer::start_with_tls(&AUTHORITY);
    let directory = tempfile::tempdir().unwrap();
    let made = Command::new("bash").args(["-ec", MAKE]).current_dir(&directory).output().unwrap();
    assert!(made.status.success(), "{made:?}");
    let base =
        server.url(&server.create_database()).replace("127.0.0.1", "localhost") + "?hostaddr=127.0.0.1";
    let served = server.sql("postgres", "SHOW data_directory") + "/server.pem";
    let read = |name: &str| fs::read_to_string(directory.path().join(name)).unwrap();
    for (certificate, mode, root, is_accepted) in [
        ("plain", "prefer", "", true),
        ("plain", "require&ssl_max_protocol_version=TLSv1.2&channel_binding=require", "", true),
        ("plain", "verify-full", "ca", true),
        ("plain", "verify-ca", "twin", false),
        ("plain", "require", "twin", false),
        ("plain", "verify-ca", "old-ca", false),
        ("plain", "verify-ca", "plain", false),
        ("other", "verify-ca", "ca", true),
        ("other", "verify-full", "ca", false),
        ("self", "verify-full", "self", true),
        ("self", "verify-ca", "self-twin", false),
        ("self", "verify-ca", "ca", false),
        ("self-other", "verify-ca", "self-other", true),
        ("self-other", "verify-full", "self-other", false),
        ("expired", "require", "", true),
        ("expired", "verify-ca", "ca", false),
        ("two-names", "verify-full", "ca", false),
        ("client", "verify-ca", "ca", false),
    ] {
        let pem = read(certificate) + &read("server.key");
        if fs::read_to_string(&served).unwrap() != pem {
            server.stop();
            fs::write(&served, pem).unwrap();
            server.start_again();
        }
        let mut url = format!("{base}&sslmode={mode}");
        if !root.is_empty() {
            url += &format!("&sslrootcert={}", directory.path().join(root).display());
        }
        let psql = Command::new("psql")
            .args(["-Xwc", "SELECT", &url])
            .env("HOME", directory.path())
            .output()
            .unwrap();
        assert_eq!(psql.status.success(), is_accepted, "{certificate} {mode} {root}: {psql:?}");
        match Postgres::new(&url, None, 1).unwrap().connect(IncarnationId(1)).await {
            Ok(_) => assert!(is_accepted, "{certificate} {mode} {root}"),
            Err(lost) => {
                assert!(!is_accepted && lost.0.contains("certificate"), "{certificate} {mode} {root}: {lost}")
            }
        }
    }
}
