//! The lines of an answer that are no records.

use ottla_search::export;
use serde_json::{Value, json};

use super::options::Format;
use crate::reply::Lines;

pub(super) struct Sender {
    pub(super) lines: Lines,
    pub(super) format: Format,
}

impl Sender {
    pub(super) async fn begin(&self) {
        if self.format == Format::Csv {
            self.lines.send_bytes(export::CSV_HEAD.into()).await;
        }
    }

    pub(super) async fn progress(&self, line: &Value) {
        if !self.format.is_file() {
            self.lines.send(line).await;
        }
    }

    /// A file has a last line only after an error, so that nobody takes it for complete.
    pub(super) async fn end(&self, line: &Value) {
        let error = line["error"].as_str().map(|it| format!("{}: {it}", export::INCOMPLETE));
        match (self.format, error) {
            (Format::Stream { .. }, _) => self.lines.send(line).await,
            (Format::JsonLines, Some(error)) => self.lines.send(&json!({ "error": error })).await,
            (Format::Csv, Some(error)) => {
                let mut cell = Vec::new();
                let _ = export::csv_cell(&mut cell, &error);
                self.lines.send_bytes(cell.into()).await;
            }
            (_, None) => {}
        }
    }
}
