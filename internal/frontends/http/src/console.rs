//! The files of the console, which are part of the binary.

use std::{env, fs, path::Path};

use crate::reply::Reply;

/// Paths and contents.
const FILES: &[(&str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/console.rs"));

/// The file with this path in a URL.
pub(crate) fn file(path: &str) -> Option<Reply> {
    let name = path.strip_prefix('/').filter(|name| !name.is_empty()).unwrap_or("index.html");
    let content_type = match name.rsplit_once('.')?.1 {
        "html" => "text/html; charset=utf-8",
        "css" => "text/css; charset=utf-8",
        "js" => "text/javascript; charset=utf-8",
        "svg" => "image/svg+xml",
        _ => return None,
    };
    // This lets a developer change the console without building again.
    if cfg!(debug_assertions)
        && let Some(dir) = env::var_os("OTTLA_CONSOLE_DIR")
        && name.split('/').all(|part| !part.is_empty() && part != "..")
    {
        return Some(Reply::text(content_type, fs::read(Path::new(&dir).join(name)).ok()?));
    }
    let (_, bytes) = FILES.iter().find(|(path, _)| path.strip_prefix("console/") == Some(name))?;
    Some(Reply::text(content_type, *bytes))
}
