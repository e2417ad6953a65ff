//! Signing in and out, and everything else that ends a session.

use std::io::Read;

use serde_json::{Value, json};

use super::{admin::secured, web::Web};

const SESSION: &str = "/api/v1/session";
const BROKER: &str = "/api/v1/broker";

/// Returns the header `Set-Cookie`.
fn sign_in_with(web: &Web, user: &str, headers: &[(&str, &str)]) -> String {
    let body = json!({"user": user, "password": "secret"}).to_string();
    let response = web.request("POST", SESSION, headers, body.as_bytes());
    assert_eq!(response.status(), 200);
    response.headers()["set-cookie"].to_str().unwrap().into()
}

/// Returns the cookie as a browser sends it.
fn sign_in(web: &Web, user: &str) -> String {
    sign_in_with(web, user, &[]).split(';').next().unwrap().into()
}

fn status(web: &Web, cookie: &str) -> u16 {
    web.request("GET", BROKER, &[("cookie", cookie)], &[]).status().as_u16()
}

#[test]
fn only_programs_get_the_challenge() {
    let mut web = secured();
    web.headers.clear();
    assert_eq!(["/", "/main.js", "/none.js", "/metrics"].map(|path| web.status(path)), [200, 200, 401, 401]);
    let stale = format!("ottla-{}=stale", web.url.rsplit(':').next().unwrap());
    for (header, challenges) in [
        (("accept", "*/*"), true),
        (("cookie", "ottla-1=other"), true),
        (("ottla-console", "1"), false),
        (("cookie", stale.as_str()), false),
    ] {
        let response = web.request("GET", BROKER, &[header], &[]);
        let challenge = response.headers().get("www-authenticate").map(|it| it.to_str().unwrap());
        assert_eq!(response.status(), 401);
        assert_eq!(challenge, challenges.then_some(r#"Basic realm="Ottla", charset="UTF-8""#), "{header:?}");
    }
    let wrong = web.request("POST", SESSION, &[], br#"{"user":"admin","password":"wrong"}"#);
    assert_eq!(wrong.status(), 401);
    assert!(!wrong.headers().contains_key("www-authenticate") && !wrong.headers().contains_key("set-cookie"));
    assert_eq!([web.call("POST", SESSION, &json!({})).0, web.status(SESSION)], [400, 405]);
    web.log_in("admin", "secret");
    let metrics = web.request("GET", "/metrics", &[], &[]).body_mut().read_to_string().unwrap();
    assert!(metrics.lines().any(|line| line == "ottla_failed_logins_total 1"));
    assert_eq!(web.get(BROKER)["session"], false);
}

#[test]
fn the_cookie_is_for_one_port_and_one_origin() {
    let mut web = secured();
    web.headers.clear();
    let header = sign_in_with(&web, "admin", &[]);
    let port = web.url.rsplit(':').next().unwrap();
    let (cookie, attributes) = header.split_once("; ").unwrap();
    let (name, token) = cookie.split_once('=').unwrap();
    assert_eq!((name, token.len(), attributes), (&*format!("ottla-{port}"), 43, "HttpOnly; SameSite=Strict"));
    assert_eq!(status(&web, &format!("a=b; {cookie}; c=d")), 200);
    assert_eq!(status(&web, &format!("ottla-1={token}")), 401);
    let from_other_port = [("cookie", cookie), ("origin", "http://127.0.0.1:1")];
    assert_eq!(web.request("DELETE", SESSION, &from_other_port, &[]).status(), 403);

    let behind_proxy = sign_in_with(&web, "admin", &[("host", "localhost"), ("origin", "https://localhost")]);
    assert!(
        behind_proxy.starts_with("__Secure-ottla=") && behind_proxy.ends_with("; Secure"),
        "{behind_proxy}"
    );

    web.headers = vec![("cookie", cookie.into())];
    let broker = web.get(BROKER);
    assert_eq!((&broker["user"], &broker["session"]), (&json!("admin"), &json!(true)));
}

#[test]
fn a_session_and_its_streams_end_with_the_users_access() {
    let mut web = secured();
    let admin = web.headers.clone();
    assert_eq!(web.call("POST", "/api/v1/topics", &json!({"name": "t"})).0, 201);
    super::admin::allow(&web, "READ", "TOPIC", "t");
    for (method, path, body) in [
        ("DELETE", SESSION, Value::Null),
        ("DELETE", "/api/v1/users/ann/connections", Value::Null),
        ("PATCH", "/api/v1/users/ann", json!({"password": "secret"})),
        ("DELETE", "/api/v1/users/ann", Value::Null),
    ] {
        web.headers.clear();
        let ann = sign_in(&web, "ann");
        let other = sign_in(&web, "admin");
        let stream = web.request("GET", "/api/v1/topics/t/records?follow=true", &[("cookie", &ann)], &[]);
        assert_eq!((stream.status().as_u16(), status(&web, &ann)), (200, 200));
        web.headers = if path == SESSION { vec![("cookie", ann.clone())] } else { admin.clone() };
        assert_eq!(web.call(method, path, &body).0, 200);
        web.headers.clear();
        assert_eq!([status(&web, &ann), status(&web, &other)], [401, 200], "{method} {path}");
        stream.into_body().into_reader().read_to_end(&mut Vec::new()).unwrap();
    }
}

#[test]
fn a_user_with_many_sessions_loses_only_the_own_oldest() {
    let mut web = secured();
    web.headers.clear();
    let admin = sign_in(&web, "admin");
    let cookies = Vec::from_iter((0..21).map(|_| sign_in(&web, "ann")));
    assert_eq!(
        [&admin, &cookies[0], &cookies[1], &cookies[20]].map(|it| status(&web, it)),
        [200, 401, 200, 200]
    );
}
