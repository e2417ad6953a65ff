//! Recognises input that is not the lines of text for which `produce` takes it, and delays that have no effect.

use ottla_client::{Admin, Record};

use super::{Flags, settings::Settings};
use crate::{
    failure::{Failure, Result},
    lookup::SCHEDULE_TARGET,
    terminal,
};

/// The first bytes of a compressed file, its format, and what to do.
const COMPRESSED: [(&[u8], &str, &str); 6] = [
    (b"\x1f\x8b\x08", "gzip", "Add --gunzip"),
    (b"\x28\xb5\x2f\xfd", "zstd", "Pipe it through zstdcat"),
    (b"\xfd7zXZ", "xz", "Pipe it through xzcat"),
    (b"BZh91AY&SY", "bzip2", "Pipe it through bzcat"),
    (b"\x04\x22\x4d\x18", "lz4", "Pipe it through lz4cat"),
    (b"PK\x03\x04", "zip", "Unpack it, or save a spreadsheet as CSV,"),
];

/// Refuses an input whose first line shows that its records would be garbage.
pub fn check_first_line(line: &[u8], flags: &Flags) -> Result {
    let refuse = |what: &str, advice: &str| {
        // Kafka's console producer sends any input, and has no flag to insist.
        if flags.console.is_some() {
            terminal::note(&format!("warning: {what}."));
            return Ok(());
        }
        Err(Failure::usage(what).hint(format!("{advice} To send the input as it is, add --exact.")))
    };
    if flags.exact || !flags.has_lines() {
        return Ok(());
    }
    if let Some((_, format, advice)) = COMPRESSED.iter().find(|(start, ..)| line.starts_with(start)) {
        return refuse(
            &format!("the input is compressed with {format}, so its lines are binary pieces"),
            &format!("{advice} to send the text in it."),
        );
    }
    if flags.delimiter.is_none() && line.trim_ascii_end().contains(&b'\r') {
        return refuse(
            "a carriage return alone does not end a line, so several lines would become one record",
            r"Add --delimiter '\r' to split them.",
        );
    }
    Ok(())
}

/// The name of the record's header that asks for a later delivery, if it has one.
pub fn delay_header(record: &Record) -> Option<&str> {
    record.headers.iter().map(|it| &*it.name).find(|it| matches!(*it, "deliver-after" | "deliver-at"))
}

/// Says nothing if the user may not read the topic's settings.
pub async fn warn_unless_scheduled(admin: &Admin, topic: &str, header: &str) {
    if Settings::of(admin, topic).await.is_some_and(|it| it.schedule_target.is_none()) {
        terminal::note(&format!(
            "ottla: warning: the header {header} delays nothing, because topic {topic} has no {SCHEDULE_TARGET}. Send the records to a topic with {SCHEDULE_TARGET}={topic}."
        ));
    }
}
