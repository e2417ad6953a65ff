//! Writes the message for some changes, in the format of its receiver.
//!
//! Clients choose the names of topics and groups. So subjects, details and commands stand only in blocks of code, which no chat
//! reads as markup, and they cannot close such a block. A card for Teams has no markup at all.

use bytes::Bytes;
use hyper::{
    HeaderMap, Uri,
    header::{CONTENT_TYPE, HeaderName, HeaderValue},
};
use ottla_health::{Finding, Severity};
use serde_json::{Value, json};

use super::sent::Change;

/// How many cases of a code a text names, and how many characters of each.
const CASES_MAX: usize = 3;
const CASE_CHARS_MAX: usize = 300;
const NAME_CHARS_MAX: usize = 100;
const LEFT_OUT: &str = "More has changed. `ottla doctor` lists all faults.";
const UNCONFIRMED: &str = "The fault or its damage may remain. Its condition has expired, or the broker cannot observe it any more.";
const FENCE: &str = "```";
const TEST: &str = "Alerts reach this channel. This is only a test.";

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Format {
    Json,
    Slack,
    Discord,
    Ntfy,
    Teams,
    GoogleChat,
}

/// The changes that share a headline.
type Section<'a> = &'a [(Change, Finding)];

impl Format {
    /// The format with this name, or else the one that the URL suggests.
    pub(crate) fn of(name: &str, url: &Uri) -> Self {
        let host = url.host().unwrap_or_default().to_ascii_lowercase();
        let is = |domain: &str| {
            host.strip_suffix(domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
        };
        match name {
            "json" => Self::Json,
            "slack" => Self::Slack,
            "discord" => Self::Discord,
            "ntfy" => Self::Ntfy,
            "teams" => Self::Teams,
            "google-chat" => Self::GoogleChat,
            _ if is("slack.com") || is("slack-gov.com") => Self::Slack,
            _ if is("discord.com") || is("discordapp.com") => Self::Discord,
            _ if is("ntfy.sh") || host.starts_with("ntfy.") => Self::Ntfy,
            _ if is("api.powerplatform.com") || is("webhook.office.com") => Self::Teams,
            _ if is("chat.googleapis.com") => Self::GoogleChat,
            _ => Self::Json,
        }
    }

    /// The headers and the body of a request. A message without changes is a test.
    pub(crate) fn request(self, name: &str, changes: &[(Change, Finding)]) -> (HeaderMap, Bytes) {
        let sections = Vec::from_iter(changes.chunk_by(|one, next| {
            (one.0, &one.1.code, one.1.expires) == (next.0, &next.1.code, next.1.expires)
        }));
        let title = format!("Ottla on {}", plain(name, NAME_CHARS_MAX));
        let text = self.text(&title, &sections);
        let body = match self {
            Self::Json => {
                json!({ "name": name, "text": text, "alerts": Value::from_iter(sections.iter().map(to_json)) })
            }
            Self::Slack => json!({ "text": text, "unfurl_links": false, "unfurl_media": false }),
            // The flag 4 turns off the previews of links.
            Self::Discord => json!({ "content": text, "allowed_mentions": { "parse": [] }, "flags": 4 }),
            Self::Ntfy => return (ntfy_headers(&title, changes), text.into()),
            Self::Teams => teams_card(&text),
            Self::GoogleChat => json!({ "text": text }),
        };
        (
            HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static("application/json"))]),
            body.to_string().into(),
        )
    }

    /// Discord takes 2,000 characters, ntfy turns over 4,096 bytes into a file, and Slack advises at most 4,000 characters. Google Chat
    /// takes 32,000 bytes. Teams takes 28 KB, but a card needs over 100 bytes for each line.
    fn bytes_max(self) -> usize {
        match self {
            Self::Discord => 2000,
            Self::Teams => 3000,
            Self::Json | Self::Slack | Self::Ntfy | Self::GoogleChat => 4000,
        }
    }

    /// Each section gets its first line. The first ones also get their cases and their advice, as far as these fit.
    fn text(self, title: &str, sections: &[Section<'_>]) -> String {
        let mut parts = Vec::from_iter((self != Self::Ntfy).then(|| self.escaped(title)));
        parts.extend(sections.is_empty().then(|| TEST.into()));
        let first = parts.len();
        let mut room = self.bytes_max() - LEFT_OUT.len() - parts.concat().len() - 4;
        for section in sections {
            let line = self.escaped(&headline(section));
            let Some(rest) = room.checked_sub(line.len() + 2) else { break };
            room = rest;
            parts.push(line);
        }
        for (part, section) in parts[first..].iter_mut().zip(sections) {
            let mut details =
                [CASES_MAX, 1].into_iter().map(|cases| self.escaped(&self.details(section, cases)));
            if let Some(details) = details.find(|it| it.len() <= room) {
                room -= details.len();
                *part += &details;
            }
        }
        parts.extend((parts.len() - first < sections.len()).then(|| LEFT_OUT.into()));
        parts.join("\n\n")
    }

    fn details(self, section: Section<'_>, cases_max: usize) -> String {
        let (change, Finding { why, fix, command, expires, .. }) = &section[0];
        let is_over = matches!(change, Change::Ended | Change::Passed);
        let named = || section.iter().map(|it| &it.1).filter(|it| it.folded == 0).take(cases_max);
        let line = |it: &Finding| {
            let broker = it.broker.map(|id| format!("broker {id}")).unwrap_or_default();
            let parts = [&*broker, &it.subject, if *change == Change::Ended { "" } else { &it.detail }];
            plain(&Vec::from_iter(parts.into_iter().filter(|it| !it.is_empty())).join(": "), CASE_CHARS_MAX)
        };
        let mut lines = Vec::from_iter(named().map(line).filter(|it| !it.is_empty()));
        if let more @ 1.. = count(section) - named().count() {
            lines.push(format!("{}{more} more", if lines.is_empty() { "" } else { "and " }));
        }
        let mut text = if lines.is_empty() { String::new() } else { self.block(&lines.join("\n")) };
        if !is_over {
            text += &format!("\n{why} {fix}");
            text.extend(command.iter().filter(|it| self.shows_unchanged(it)).map(|it| self.block(it)));
        } else if *expires {
            text += &format!("\n{UNCONFIRMED}");
        }
        text
    }

    /// A command that has lost a character could do something else. Slack undoes its own escapes.
    fn shows_unchanged(self, command: &str) -> bool {
        plain(command, CASE_CHARS_MAX) == command && (self == Self::Slack || self.escaped(command) == command)
    }

    fn block(self, lines: &str) -> String {
        if self == Self::Ntfy { format!("\n{lines}") } else { format!("\n{FENCE}\n{lines}\n{FENCE}") }
    }

    /// Slack reads angle brackets as mentions and links, even in a block of code.
    fn escaped(self, text: &str) -> String {
        match self {
            Self::Slack => text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;"),
            // Google Chat has such mentions and links too, but no escapes. Some chats take the JSON, and follow Slack's rules.
            Self::Json | Self::GoogleChat => text.replace('<', "‹").replace('>', "›"),
            // A card replaces these two functions with a date or a time.
            Self::Teams => text.replace("{{DATE", "{ {DATE").replace("{{TIME", "{ {TIME"),
            Self::Discord | Self::Ntfy => text.into(),
        }
    }
}

fn headline(section: Section<'_>) -> String {
    let (change, Finding { code, severity, expires, what, .. }) = &section[0];
    let label = match (change, severity) {
        (Change::Begun, Severity::Problem) => "PROBLEM",
        (Change::Begun, _) => "WARNING",
        (Change::Lasts, _) => "STILL OPEN",
        // A dead broker or a lost record does not come back when its condition expires.
        (Change::Passed, _) if *expires => "HAPPENED BEFORE THIS MESSAGE",
        (Change::Ended, _) if *expires => "NOT SEEN AGAIN",
        (Change::Passed, _) => "RESOLVED BEFORE THIS MESSAGE",
        (Change::Ended, _) => "RESOLVED",
    };
    format!("{label}: {what} ({code})")
}

fn count(section: Section<'_>) -> usize {
    section.iter().map(|it| it.1.folded.max(1)).fold(0, usize::saturating_add)
}

/// One line that can neither close a block of code nor reverse the text after it.
pub(super) fn plain(text: &str, chars_max: usize) -> String {
    let safe = |it: char| match it {
        '`' => '\'',
        '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => ' ',
        _ if it.is_control() => ' ',
        _ => it,
    };
    let mut chars = text.chars();
    let line = String::from_iter(chars.by_ref().take(chars_max).map(safe));
    if chars.next().is_some() { line + "…" } else { line }
}

fn to_json(section: &Section<'_>) -> Value {
    let (change, Finding { code, severity, expires, what, why, fix, .. }) = &section[0];
    let state = match change {
        Change::Begun => "begun",
        Change::Lasts => "lasts",
        Change::Passed => "passed",
        Change::Ended => "ended",
    };
    let named = section.iter().map(|it| &it.1).filter(|it| it.folded == 0);
    let cases = named.map(|it| json!({ "broker": it.broker, "subject": it.subject, "detail": it.detail, "command": it.command }));
    json!({
        "state": state,
        "resolved": matches!(change, Change::Passed | Change::Ended) && !expires,
        "code": code,
        "severity": severity.name(),
        "what": what,
        "why": why,
        "fix": fix,
        "count": count(section),
        "cases": Value::from_iter(cases),
    })
}

/// An adaptive card with a block for each line. A `TextBlock` would read Markdown, but a `TextRun` does not.
fn teams_card(text: &str) -> Value {
    let mut blocks = Vec::new();
    for paragraph in text.split("\n\n") {
        let mut is_code = false;
        for (index, line) in paragraph.lines().enumerate() {
            if line == FENCE {
                is_code = !is_code;
                continue;
            }
            let (run, spacing) = match index {
                0 => (json!({ "type": "TextRun", "text": line, "weight": "Bolder" }), "Medium"),
                _ if is_code => {
                    (json!({ "type": "TextRun", "text": line, "fontType": "Monospace" }), "Small")
                }
                _ => (json!({ "type": "TextRun", "text": line }), "Small"),
            };
            blocks.push(json!({ "type": "RichTextBlock", "spacing": spacing, "inlines": [run] }));
        }
    }
    let card = json!({
        "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
        "type": "AdaptiveCard",
        "version": "1.2",
        "msteams": { "width": "Full" },
        "body": blocks,
    });
    let attachment = json!({ "contentType": "application/vnd.microsoft.card.adaptive", "contentUrl": null, "content": card });
    json!({ "type": "message", "attachments": [attachment] })
}

fn ntfy_headers(title: &str, changes: &[(Change, Finding)]) -> HeaderMap {
    let (priority, tag) = match changes.first() {
        Some((Change::Begun | Change::Lasts, Finding { severity: Severity::Problem, .. })) => {
            ("high", "rotating_light")
        }
        Some((Change::Begun | Change::Lasts, _)) => ("default", "warning"),
        Some((_, Finding { expires: true, .. })) => ("default", "grey_question"),
        _ => ("default", "white_check_mark"),
    };
    // ntfy reads other characters only in the encoding of RFC 2047.
    let title = match title.is_ascii() {
        true => title.into(),
        false => format!(
            "=?UTF-8?B?{}?=",
            base64::Engine::encode(&base64::engine::general_purpose::STANDARD, title)
        ),
    };
    let headers = [
        ("content-type", "text/plain; charset=utf-8"),
        ("title", &title),
        ("priority", priority),
        ("tags", tag),
    ];
    headers
        .into_iter()
        .filter_map(|(name, value)| Some((HeaderName::from_static(name), value.parse().ok()?)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn begun(code: &str, subject: &str) -> (Change, Finding) {
        let [what, why, fix, detail] = ["A group hangs.", "It matters.", "Look:", "5 wait"].map(String::from);
        let command = Some(format!("ottla group describe '{subject}'"));
        (
            Change::Begun,
            Finding {
                code: code.into(),
                subject: subject.into(),
                what,
                why,
                fix,
                detail,
                command,
                ..Finding::default()
            },
        )
    }

    fn body(format: Format, changes: &[(Change, Finding)]) -> Value {
        let (_, body) = format.request("shop", changes);
        serde_json::from_slice(&body).unwrap_or_else(|_| str::from_utf8(&body).unwrap().into())
    }

    #[test]
    fn names_stay_in_their_block_and_mention_nobody() {
        let changes = [begun("group-stuck", "```\n<!channel> & @everyone")];
        let head = "Ottla on shop\n\nWARNING: A group hangs. (group-stuck)\n```\n''' ";
        let tail = " @everyone: 5 wait\n```\nIt matters. Look:";
        assert_eq!(body(Format::Slack, &changes)["text"], format!("{head}&lt;!channel&gt; &amp;{tail}"));
        let discord = body(Format::Discord, &changes);
        assert_eq!(discord["content"], format!("{head}<!channel> &{tail}"));
        assert_eq!(discord["allowed_mentions"], json!({ "parse": [] }));
        assert_eq!(body(Format::Json, &changes)["alerts"][0]["cases"][0]["subject"], changes[0].1.subject);
    }

    #[test]
    fn google_chat_gets_only_a_text_without_mentions() {
        let text =
            "Ottla on shop\n\nWARNING: A group hangs. (c)\n```\n‹users/all›: 5 wait\n```\nIt matters. Look:";
        assert_eq!(body(Format::GoogleChat, &[begun("c", "<users/all>")]), json!({ "text": text }));
    }

    #[test]
    fn teams_gets_a_card_without_markup_that_fits() {
        let message = body(Format::Teams, &[begun("c", "[a](b)"), begun("d", "{{DATE(x)}}")]);
        let card = &message["attachments"][0]["content"];
        assert_eq!([&message["type"], &card["type"]], ["message", "AdaptiveCard"]);
        let runs = Vec::from_iter(card["body"].as_array().unwrap().iter().map(|it| &it["inlines"][0]));
        assert!(runs.iter().all(|it| it["type"] == "TextRun"));
        let code = runs.iter().filter(|it| it["fontType"] == "Monospace").map(|it| &it["text"]);
        assert_eq!(
            Vec::from_iter(code),
            ["[a](b): 5 wait", "ottla group describe '[a](b)'", "{ {DATE(x)}}: 5 wait"]
        );
        for codes in 1..120 {
            let changes = Vec::from_iter((0..codes * 4).map(|it| begun(&(it / 4).to_string(), "\"")));
            assert!(Format::Teams.request("shop", &changes).1.len() < 28_000, "{codes}");
        }
    }

    #[test]
    fn a_text_fits_its_receiver_and_closes_its_blocks() {
        for (codes, subject) in [(1, "é<".repeat(300)), (8, "a".repeat(200)), (120, "a".into())] {
            let changes =
                Vec::from_iter((0..codes * 20).map(|it| begun(&format!("code-{}", it / 20), &subject)));
            for format in [Format::Slack, Format::Discord, Format::Ntfy, Format::GoogleChat] {
                let body = body(format, &changes);
                let text = body["text"].as_str().or(body["content"].as_str()).or(body.as_str()).unwrap();
                assert!(
                    text.len() <= format.bytes_max() && text.matches("```").count().is_multiple_of(2),
                    "{text}"
                );
                assert_eq!(
                    (text.contains(" more"), text.ends_with(LEFT_OUT)),
                    (codes < 120, codes == 120),
                    "{text}"
                );
            }
        }
    }

    #[test]
    fn the_host_tells_the_format_and_ntfy_gets_headers() {
        let urls = [
            "https://hooks.slack.com/services/T",
            "https://discord.com/api/webhooks/1/t",
            "https://ntfy.sh/t",
            "https://a.b.environment.api.powerplatform.com:443/powerautomate",
            "https://chat.googleapis.com/v1/spaces/s/messages",
            "http://notslack.com/",
        ];
        let formats = urls.map(|url| Format::of("auto", &url.parse().unwrap()));
        assert_eq!(
            formats,
            [Format::Slack, Format::Discord, Format::Ntfy, Format::Teams, Format::GoogleChat, Format::Json]
        );
        let (headers, _) = Format::Ntfy.request("é", &[begun("group-stuck", "mail")]);
        assert_eq!(["title", "tags"].map(|it| &headers[it]), ["=?UTF-8?B?T3R0bGEgb24gw6k=?=", "warning"]);
    }

    #[test]
    fn a_condition_that_expires_is_not_called_resolved() {
        let ended = |expires| {
            (Change::Ended, Finding { code: "c".into(), what: "Lost.".into(), expires, ..Finding::default() })
        };
        let message = body(Format::Json, &[false, true].map(ended));
        let text =
            format!("Ottla on shop\n\nRESOLVED: Lost. (c)\n\nNOT SEEN AGAIN: Lost. (c)\n{UNCONFIRMED}");
        assert_eq!(message["text"], text);
        assert_eq!([0, 1].map(|it| &message["alerts"][it]["resolved"]), [true, false]);
    }
}
