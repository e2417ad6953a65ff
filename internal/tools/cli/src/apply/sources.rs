//! The files of one run. Their lines are numbered through, so one number names a file and a line in it.

use std::path::{Path, PathBuf};

use toml_parser::{Source, lexer::TokenKind};

use crate::{
    failure::{Failure, Result},
    terminal::note,
    text::{self, Fallback},
};

/// The limits of all files together. The parser needs about 1 kB for each table, and 100 bytes for any other token.
const MIB_MAX: u64 = 16;
const TABLES_MAX: usize = 300_000;
const TOKENS_MAX: usize = 3_000_000;

pub struct Sources(Vec<SourceFile>);

pub struct SourceFile {
    pub path: PathBuf,
    pub text: String,
    /// The number of lines in the earlier files.
    pub lines_before: usize,
}

impl Sources {
    /// `paths` must not be empty.
    pub fn read(paths: &[PathBuf]) -> Result<Self> {
        let mut files = Vec::new();
        let mut lines_before = 0;
        let mut bytes = 0;
        let mut tables = 0;
        let mut tokens = 0;
        for path in paths {
            let text = text::read_up_to(path, Fallback::Refuse, MIB_MAX)?;
            if text.trim().is_empty() {
                note(&format!("warning: {} is empty.", path.display()));
            }
            bytes += text.len() as u64;
            for kind in Source::new(&text).lex().map(|it| it.kind()) {
                tables += usize::from(matches!(
                    kind,
                    TokenKind::Dot | TokenKind::LeftSquareBracket | TokenKind::LeftCurlyBracket
                ));
                tokens += 1;
            }
            if bytes > MIB_MAX << 20 || tables > TABLES_MAX || tokens > TOKENS_MAX {
                let limits = format!(
                    "{MIB_MAX} MiB, {TABLES_MAX} sections, lists and dots in keys, and {TOKENS_MAX} words and signs"
                );
                return Err(Failure::usage(format!(
                    "{} is too large: one run takes {limits}",
                    path.display()
                ))
                .hint("Divide the set-up, and apply each part in a run of its own."));
            }
            let lines = text.split('\n').count();
            files.push(SourceFile { path: path.clone(), text, lines_before });
            lines_before += lines;
        }
        Ok(Self(files))
    }

    pub fn files(&self) -> &[SourceFile] {
        &self.0
    }

    /// The file that has this line.
    pub fn path(&self, line: usize) -> &Path {
        &self.file(line).path
    }

    /// `FILE:LINE`.
    pub fn place(&self, line: usize) -> String {
        format!("{}:{}", self.path(line).display(), line - self.file(line).lines_before)
    }

    /// Adds the file and the line to a failure.
    pub fn at(&self, line: usize, failure: impl Into<Failure>) -> Failure {
        failure.into().within(&self.place(line))
    }

    fn file(&self, line: usize) -> &SourceFile {
        &self.0[self.0.partition_point(|it| it.lines_before < line).saturating_sub(1)]
    }
}
