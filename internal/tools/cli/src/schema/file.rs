//! Reads a schema from a file, and tells its type.

use std::path::Path;

use ottla_cli_shared::registry::Format;
use serde_json::Value;

use crate::{
    failure::{Failure, Result},
    text::{self, Fallback},
};

/// UTF-16 and CRLF make a file larger than its schema.
const FILE_MIB_MAX: u64 = 4;

/// `-` is the standard input.
pub fn read(path: &Path) -> Result<String> {
    let source = if path == "-" { Path::new("/dev/stdin") } else { path };
    let text = text::read_up_to(source, Fallback::Refuse, FILE_MIB_MAX)?.replace("\r\n", "\n");
    if text.trim().is_empty() {
        return Err(Failure::usage(format!("{} is empty", source.display())));
    }
    Ok(text)
}

/// By the end of the name, or else by the contents. People also keep Avro in files that end in `.json`.
pub fn format(path: &Path, text: &str) -> Result<Format> {
    match path.extension().unwrap_or_default().to_ascii_lowercase().to_str() {
        Some("avsc" | "avro") => return Ok(Format::Avro),
        Some("proto") => return Ok(Format::Protobuf),
        Some("avdl" | "avpr") => {
            return Err(Failure::usage("convert Avro's IDL or protocol to an .avsc file first"));
        }
        Some("json") => {}
        _ if !text.trim_start().starts_with(['{', '[', '"']) => return Ok(Format::Protobuf),
        _ => {}
    }
    let name = if path == "-" { "the input".into() } else { path.to_string_lossy() };
    let json: Value =
        serde_json::from_str(text).map_err(|error| Failure::usage(format!("{name}: {error}")))?;
    if json["schema"].is_string() && json.get("type").is_none() {
        return Err(Failure::usage(format!("{name} is a message of the REST API, and no schema"))
            .hint("Take the text of its field \"schema\", as `jq -r .schema` does."));
    }
    of_json(&json).ok_or_else(|| {
        Failure::usage(format!("{name} can be Avro or a JSON Schema")).hint("Add --type avro or --type json.")
    })
}

fn of_json(json: &Value) -> Option<Format> {
    match json["type"].as_str() {
        _ if json.is_string() || json.is_array() || json.get("logicalType").is_some() => Some(Format::Avro),
        Some("record" | "enum" | "fixed" | "map" | "int" | "long" | "float" | "double" | "bytes") => {
            Some(Format::Avro)
        }
        _ if json.get("$schema").is_some() => Some(Format::Json),
        Some("array") => of_json(&json["items"]),
        Some("string" | "boolean" | "null") => None,
        _ if json["fields"].is_array() => Some(Format::Avro),
        _ => Some(Format::Json),
    }
}
