//! The requests of an HTTP worker. Each has its own connection.

use std::{
    io::{Read, Write},
    net::TcpStream,
    time::Duration,
};

use base64::{Engine, engine::general_purpose::STANDARD};
use serde_json::Value;

use super::check::Job;

/// `None` unless the request has succeeded.
pub fn post(mut socket: TcpStream, path: &str, body: &Value) -> Option<Value> {
    let body = body.to_string();
    let mut response = String::new();
    let request =
        format!("POST {path} HTTP/1.0\r\nHost: localhost\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    socket.set_read_timeout(Some(Duration::from_secs(30))).ok()?;
    socket.write_all(request.as_bytes()).ok()?;
    socket.read_to_string(&mut response).ok()?;
    let (head, body) = response.split_once("\r\n\r\n")?;
    match head.split(' ').nth(1)? {
        "200" => body.parse().ok(),
        // The group is missing until its first member joins.
        "404" | "409" | "503" => None,
        _ => panic!("{path}: {response}"),
    }
}

pub fn job(json: &Value) -> Job {
    let bytes = match json["value_base64"].as_str() {
        Some(encoded) => STANDARD.decode(encoded).unwrap(),
        None => json["value"].as_str().unwrap().into(),
    };
    Job {
        id: u64::from_be_bytes(bytes.try_into().unwrap()),
        partition: json["partition"].as_i64().unwrap() as i32,
        offset: json["offset"].as_i64().unwrap(),
    }
}
