//! Payloads with a JSON Schema.

use crate::mock::check;

pub const PAYLOAD: &[u8] =
    "{ \"z\\\\\" :\r\n [1.10, 123456789012345678901],\t\"a\": \"\\\" é\u{9b}\" }".as_bytes();

#[test]
fn only_the_white_space_goes() {
    check("JSON", "{}", PAYLOAD, Ok(r#"{"z\\":[1.10,123456789012345678901],"a":"\" é\u009b"}"#));
}

#[test]
fn invalid_json_is_refused() {
    for payload in ["", "1 2", "\"\n\"", &"[".repeat(100_000)] {
        check("JSON", "{}", payload.as_bytes(), Err("not JSON"));
    }
}
