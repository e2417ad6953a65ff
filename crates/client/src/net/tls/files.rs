//! Reads the files that the settings of TLS name. All functions wait for the disk.

use std::{fs, io, path::Path};

use crate::config::{Tls, security::tls::Source};

/// A bundle of all public authorities has about 250 KiB.
const FILE_BYTES_MAX: u64 = 8 << 20;

/// The bytes of all certificates and of the key.
#[derive(PartialEq)]
pub(super) struct Contents {
    pub(super) authorities: Option<Content>,
    pub(super) identity: Option<(Content, Content)>,
}

/// The bytes of one source.
#[derive(PartialEq)]
pub(super) struct Content {
    /// The name of the source in errors.
    pub(super) name: String,
    pub(super) bytes: Vec<u8>,
}

impl Contents {
    pub(super) fn read(settings: &Tls) -> Result<Self, String> {
        let authorities =
            settings.authorities.as_ref().map(|it| Content::read(it, "authorities")).transpose()?;
        let identity = match &settings.identity {
            Some((chain, key)) => Some((Content::read(chain, "certificate")?, Content::read(key, "key")?)),
            None => None,
        };
        Ok(Self { authorities, identity })
    }
}

impl Content {
    fn read(source: &Source, role: &str) -> Result<Self, String> {
        let path = match source {
            Source::Memory(bytes) => {
                return Ok(Self { name: format!("the text of the {role}"), bytes: bytes.0.clone() });
            }
            Source::File(path) => &path.0,
        };
        let name = format!("the file {}", path.display());
        if name.contains("-----BEGIN") {
            return Err(format!("the path of the {role} is PEM text: use the setting for text instead"));
        }
        let bytes = if path.is_dir() { read_directory(path) } else { read_file(path) };
        // A path that leads nowhere and has no dot could be a key in Base64.
        let name =
            if bytes.is_err() && !name.contains('.') { format!("the file of the {role}") } else { name };
        Ok(Self { bytes: bytes.map_err(|error| format!("cannot read {name}: {error}"))?, name })
    }

    /// Parses the bytes. An error of `parse` continues a sentence that begins with the source's name. After such an error,
    /// `other` reads the bytes if it knows their format.
    pub(super) fn parse_or<T>(
        &self,
        parse: impl FnOnce(&[u8]) -> Result<T, &'static str>,
        other: impl FnOnce(&[u8]) -> Option<Result<T, String>>,
    ) -> Result<T, String> {
        parse(&self.bytes).or_else(|fault| match other(&self.bytes) {
            Some(read) => read.map_err(|fault| format!("{}: {fault}", self.name)),
            None => Err(format!("{} {fault}", self.name)),
        })
    }
}

/// Joins the readable files of a directory.
fn read_directory(path: &Path) -> io::Result<Vec<u8>> {
    Ok(fs::read_dir(path)?.flatten().filter_map(|entry| read_file(&entry.path()).ok()).flatten().collect())
}

fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    let metadata = path.metadata()?;
    // A pipe would wait for a writer.
    if !metadata.is_file() || metadata.len() > FILE_BYTES_MAX {
        return Err(io::Error::other(format!("it must be a regular file of at most {FILE_BYTES_MAX} bytes")));
    }
    fs::read(path)
}
