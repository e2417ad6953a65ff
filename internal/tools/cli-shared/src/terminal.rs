//! The terminal: harmless text, colour, width, the progress line and questions.

use std::{
    borrow::Cow,
    env,
    fs::{File, Permissions},
    io::{self, BufRead, IsTerminal, Read, Write},
    os::{fd::AsFd, unix::fs::PermissionsExt},
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

pub use ottla_text::shell::{is_unsafe, quoted};

use crate::failure::{Exit, Failure, Result};

/// Whether the last line of the terminal is a progress line.
static PROGRESS_IS_SHOWN: AtomicBool = AtomicBool::new(false);
/// Whether the command reports its progress itself.
static HAS_OWN_PROGRESS: AtomicBool = AtomicBool::new(false);

/// If the standard output is a new file, it keeps at most these permissions. A shell creates files that everybody can read.
pub fn protect_output(mode_max: u32) {
    let Ok(output) = io::stdout().as_fd().try_clone_to_owned().map(File::from) else { return };
    // A file with earlier content, such as a log, has other readers.
    if let Some(file) = output.metadata().ok().filter(|it| it.is_file() && it.len() == 0) {
        // Some file systems have no permissions.
        let _ = output.set_permissions(Permissions::from_mode(file.permissions().mode() & mode_max));
    }
}

/// Replaces unsafe characters with escapes such as `\n` and `\u{1b}`.
pub fn escaped(text: &str) -> Cow<'_, str> {
    replace_unsafe(text, |char| char.escape_default().to_string())
}

/// Escapes the unsafe characters that JSON allows in strings. The value stays the same.
pub fn escaped_json(json: &str) -> Cow<'_, str> {
    replace_unsafe(json, |char| if char < ' ' { char.into() } else { format!("\\u{:04x}", u32::from(char)) })
}

fn replace_unsafe(text: &str, escape: impl Fn(char) -> String) -> Cow<'_, str> {
    if !text.contains(is_unsafe) {
        return text.into();
    }
    let mut safe = String::with_capacity(text.len());
    for char in text.chars() {
        if is_unsafe(char) { safe.push_str(&escape(char)) } else { safe.push(char) }
    }
    safe.into()
}

/// How text is highlighted. The values are ANSI codes.
#[derive(Clone, Copy, Debug)]
pub enum Style {
    /// A heading.
    Bold = 1,
    /// A problem, or a match of a search.
    Red = 31,
    /// A success.
    Green = 32,
    /// A warning.
    Yellow = 33,
}

/// Highlights text if the standard output is a terminal with colours.
pub fn styled(style: Style, text: &str) -> String {
    let has_colour = is_capable(&io::stdout()) && env::var_os("NO_COLOR").is_none_or(|it| it.is_empty());
    if has_colour { format!("\x1b[{}m{text}\x1b[0m", style as u8) } else { text.into() }
}

fn is_capable(stream: &impl IsTerminal) -> bool {
    stream.is_terminal() && env::var_os("TERM").is_none_or(|it| it != "dumb")
}

/// The columns of the terminal. `None` if the standard output is something else.
pub fn width() -> Option<u16> {
    rustix::termios::tcgetwinsize(io::stdout()).ok().map(|size| size.ws_col).filter(|width| *width > 0)
}

/// Writes text that is already escaped to the standard output. A closed pipe does not stop the command.
pub fn print(text: &str) -> Result {
    match try_print(text) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(Failure::output(error)),
        _ => Ok(()),
    }
}

/// Prints text that must not get lost. A closed pipe counts as an error.
pub fn try_print(text: &str) -> io::Result<()> {
    clear_progress();
    let mut out = io::stdout().lock();
    out.write_all(text.as_bytes()).and_then(|()| out.flush())
}

/// Escapes a line, and writes it to the standard error.
pub fn note(line: &str) {
    clear_progress();
    write_error(&format!("{}\n", escaped(line)));
}

fn write_error(text: &str) {
    // There is no other place to report a failure.
    let _ = io::stderr().write_all(text.as_bytes());
}

/// Replaces the progress line, if the standard error is a terminal. Keep the line short.
pub fn progress(line: &str) {
    if is_capable(&io::stderr()) {
        write_error(&format!("\r\x1b[K{}", escaped(line)));
        PROGRESS_IS_SHOWN.store(true, Relaxed);
    }
}

/// Removes the progress line.
pub fn clear_progress() {
    if PROGRESS_IS_SHOWN.swap(false, Relaxed) {
        write_error("\r\x1b[K");
    }
}

/// Turns off the line "Waiting for the cluster". Commands that run for long by design call it.
pub fn take_over_progress() {
    HAS_OWN_PROGRESS.store(true, Relaxed);
    clear_progress();
}

/// Counts the seconds of a slow command.
pub async fn show_waiting() {
    for seconds in 1u64.. {
        tokio::time::sleep(Duration::from_secs(1)).await;
        if HAS_OWN_PROGRESS.load(Relaxed) {
            return;
        }
        progress(&format!("Waiting for the cluster: {seconds} s"));
    }
}

/// The flag of commands that destroy something.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Consent {
    /// Do not ask. Scripts need this flag
    #[arg(long, short)]
    yes: bool,
}

impl Consent {
    /// Whether [`Consent::ask`] will succeed without a question.
    pub fn is_given(&self) -> bool {
        self.yes
    }

    /// Succeeds if the flag was given, or if the user agrees at a terminal.
    pub fn ask(self, question: &str) -> Result {
        let refused = Failure::new(Exit::NeedsAttention, "nothing was changed");
        if self.yes {
            return Ok(());
        }
        if !io::stdin().is_terminal() {
            return Err(refused.hint(format!("{question} Confirm with --yes.")));
        }
        clear_progress();
        write_error(&format!("{} [y/N] ", escaped(question)));
        let mut answer = String::new();
        match io::stdin().lock().take(100).read_line(&mut answer) {
            Ok(_) if matches!(&*answer.trim().to_lowercase(), "y" | "yes") => Ok(()),
            _ => Err(refused),
        }
    }
}

/// A hint for each credential that had a backslash in its file. A command can read two files, and a refused login does not
/// tell which of them it came from, so the hints belong to the process.
pub(crate) static BACKSLASH_HINTS: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// Prints the hints about backslashes. Call it after a failure that a wrong password can cause.
pub fn note_backslashes() {
    if let Ok(mut hints) = BACKSLASH_HINTS.lock() {
        hints.drain(..).for_each(|hint| note(&format!("  {hint}")));
    }
}

impl Failure {
    /// Prints the failure, and returns its exit code.
    pub fn report(self) -> Exit {
        if !self.message.is_empty() {
            note(&format!("ottla: {}", self.message));
        }
        if let Some(hint) = &self.hint {
            note(&format!("  {hint}"));
        }
        if self.is_refused_login || ["password", "sasl."].iter().any(|word| self.message.contains(word)) {
            note_backslashes();
        }
        self.exit
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_cannot_control_the_terminal() {
        let text = "é\x1b[2J\r\u{9b}\u{202e}";
        assert_eq!(escaped(text), r"é\u{1b}[2J\r\u{9b}\u{202e}");
        let json = serde_json::to_string(text).unwrap();
        assert!(!escaped_json(&json).contains(is_unsafe));
        assert_eq!(serde_json::from_str::<String>(&escaped_json(&json)).unwrap(), text);
    }
}
