//! Logins with OAUTHBEARER.

use std::{
    fs,
    io::{BufRead, BufReader, Read, Write},
    net::TcpListener,
    process::Command,
    thread::{self, JoinHandle},
};

use ottla_testing_internal::{Security, TestBroker};

const LIBRDKAFKA: &str = "sasl.oauthbearer.method=oidc\nsasl.oauthbearer.client.id=me\n\
    sasl.oauthbearer.client.secret=hunter2\nsasl.oauthbearer.scope=a b&c\nsasl.oauthbearer.extensions=pool=tea";
const JAVA: &str = "sasl.login.callback.handler.class=a.OAuthBearerLoginCallbackHandler\n\
    sasl.oauthbearer.sub.claim.name=sub\nsasl.oauthbearer.jwt.retriever.class=a.ClientCredentialsJwtRetriever\n\
    sasl.jaas.config=a.OAuthBearerLoginModule required clientId='me' clientSecret=\"hunter2\" scope='a b&c';";

fn broker() -> TestBroker {
    Security { mechanisms: &["OAUTHBEARER"], ..Security::default() }.start()
}

/// Runs a command, and checks its exit code and a part of its errors.
#[track_caller]
fn check(broker: &TestBroker, url: &str, properties: &str, code: i32, error: &str) {
    let dir = tempfile::tempdir().unwrap();
    let login =
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.token.endpoint.url";
    for (file, text) in
        [("client", &*format!("{login}={url}\n{properties}")), ("good", "valid.alice\n"), ("bad", "hunter2")]
    {
        fs::write(dir.path().join(file), text).unwrap();
    }
    let mut command = Command::new(env!("CARGO_BIN_EXE_ottla"));
    command.env_clear().current_dir(&dir).args([
        "topic",
        "list",
        "-F",
        "client",
        "-b",
        &broker.address().to_string(),
    ]);
    let output = command.output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.code() == Some(code) && errors.contains(error) && !errors.contains("hunter2"),
        "{output:?}"
    );
}

/// An identity provider that answers one request with each status. Returns its URL, and a thread that ends with the last request.
fn provider(statuses: &'static [u16], body: &'static str) -> (String, JoinHandle<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/token", listener.local_addr().unwrap());
    let serve = move |status: &u16| {
        let mut stream = BufReader::new(listener.accept().unwrap().0);
        let mut request = String::new();
        while stream.read_line(&mut request).unwrap() > 2 {}
        let length =
            request.lines().find_map(|it| it.strip_prefix("content-length: ")).unwrap().parse().unwrap();
        stream.by_ref().take(length).read_to_string(&mut request).unwrap();
        write!(stream.get_mut(), "HTTP/1.1 {status} X\r\ncontent-length: {}\r\n\r\n{body}", body.len())
            .unwrap();
        request
    };
    (url, thread::spawn(move || Vec::from_iter(statuses.iter().map(serve)).pop().unwrap()))
}

#[test]
fn a_token_comes_from_a_file() {
    let broker = broker();
    check(&broker, "file:good", "", 0, "");
    check(&broker, "file:good", "sasl.oauthbearer.assertion.file=hunter2", 2, "For any other way");
    check(&broker, "file:bad", "", 7, "token");
    check(&broker, "file:missing", "", 7, "cannot read the token in missing");
    check(&broker, "", "", 2, "needs sasl.oauthbearer.token.endpoint.url");
    check(&broker, "file:good", "sasl.oauthbearer.extensions=a1=b", 7, "the extension \"a1\"");
}

#[test]
fn a_token_comes_from_an_identity_provider() {
    let broker = broker();
    for (properties, statuses) in [(LIBRDKAFKA, &[200][..]), (JAVA, &[503, 429, 200])] {
        let (url, request) = provider(statuses, r#"{"access_token":"valid.alice","expires_in":3600}"#);
        check(&broker, &url, "", 2, "needs sasl.oauthbearer.client.id");
        check(&broker, &url, properties, 0, "");
        let request = request.join().unwrap();
        assert!(
            request.starts_with("POST /token ") && request.contains("Basic bWU6aHVudGVyMg=="),
            "{request}"
        );
        assert!(request.ends_with("\r\n\r\ngrant_type=client_credentials&scope=a%20b%26c"), "{request}");
    }
    let (url, _) = provider(&[401], r#"{"error":"invalid_client","error_description":"not hunter2"}"#);
    check(&broker, &url, JAVA, 7, "status 401: invalid_client");
}
