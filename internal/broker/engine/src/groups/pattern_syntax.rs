//! Translates regular expressions from the syntax of RE2/J, which Kafka uses for subscriptions, to that of
//! regex-syntax.
//!
//! The two differ mostly in character classes. RE2/J has neither nested classes nor set operations. So `[`,
//! `&&`, `--` and `~~` are plain characters there, and a `-` may stand anywhere. For this reason every
//! literal is escaped. Groups and repetitions are copied, and regex-syntax checks whether they are complete.
//! It also accepts some expressions that RE2/J refuses, such as `a**` and `(?x)`.

use regex_syntax::{ast::ClassAsciiKind, escape_into, is_meta_character};

const UNCLOSED_CLASS: &str = "unclosed character class";
const INVALID_CODE: &str = "invalid character code";

/// Translates an RE2/J expression to the syntax of regex-syntax, in time proportional to its length.
///
/// # Errors
/// A message for the author of the expression if a character class or an escape sequence is invalid.
pub fn translate(text: &str) -> Result<String, &'static str> {
    let last_name_end = text.rfind(":]").map_or(usize::MAX, |at| text.len() - at);
    let mut translator = Translator { rest: text, last_name_end, to: String::with_capacity(text.len()) };
    translator.expression()?;
    Ok(translator.to)
}

struct Translator<'a> {
    rest: &'a str,
    /// The length of the rest where the last `:]` begins. Computed once, so that many `[:` do not take
    /// quadratic time.
    last_name_end: usize,
    to: String,
}

impl Translator<'_> {
    fn expression(&mut self) -> Result<(), &'static str> {
        while let Some(next) = self.next() {
            match next {
                '\\' => self.escape()?,
                '[' => self.class()?,
                '{' if !is_repetition(self.rest) => self.to.push_str(r"\{"),
                '(' => self.group(),
                _ => self.to.push(next),
            }
        }
        Ok(())
    }

    fn next(&mut self) -> Option<char> {
        let next = self.peek()?;
        self.rest = &self.rest[next.len_utf8()..];
        Some(next)
    }

    fn peek(&self) -> Option<char> {
        self.rest.chars().next()
    }

    /// Removes `prefix` from the start of the rest, if it is there.
    fn take(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).map(|rest| self.rest = rest).is_some()
    }

    /// The start of a group. Only RE2/J allows group names that begin with a digit, so these get a `_` in
    /// front.
    fn group(&mut self) {
        self.to.push('(');
        for start in ["?P<", "?<"] {
            let name = self.rest.strip_prefix(start);
            if name.is_some_and(|name| name.starts_with(|first: char| first.is_ascii_digit())) {
                self.take(start);
                self.to.extend([start, "_"]);
            }
        }
    }

    /// The part after a backslash outside of a class.
    fn escape(&mut self) -> Result<(), &'static str> {
        match self.peek() {
            Some(assertion @ ('A' | 'b' | 'B' | 'z')) => {
                self.next();
                self.to.extend(['\\', assertion]);
            }
            Some('Q') => {
                self.next();
                let (quoted, rest) = self.rest.split_once(r"\E").unwrap_or((self.rest, ""));
                escape_into(quoted, &mut self.to);
                self.rest = rest;
            }
            _ if self.escaped_class()? => {}
            _ => {
                let literal = self.escaped_char()?;
                self.literal(literal);
            }
        }
        Ok(())
    }

    /// The part after a `[`.
    fn class(&mut self) -> Result<(), &'static str> {
        self.to.push('[');
        if self.take("^") {
            self.to.push('^');
        }
        let mut is_first = true;
        loop {
            match self.next().ok_or(UNCLOSED_CLASS)? {
                ']' if !is_first => break,
                '[' if self.rest.starts_with(':') && self.rest.len() >= self.last_name_end => {
                    self.named_class()?
                }
                '\\' if self.escaped_class()? => {}
                first => self.range(first)?,
            }
            is_first = false;
        }
        self.to.push(']');
        Ok(())
    }

    /// A character in a class, or the range that begins with it.
    fn range(&mut self, first: char) -> Result<(), &'static str> {
        let low = self.class_char(first)?;
        self.literal(low);
        if self.rest.starts_with('-') && !self.rest.starts_with("-]") {
            self.next();
            let last = self.next().ok_or(UNCLOSED_CLASS)?;
            let high = self.class_char(last)?;
            if high < low {
                return Err("invalid range in a character class");
            }
            self.to.push('-');
            self.literal(high);
        }
        Ok(())
    }

    fn class_char(&mut self, first: char) -> Result<char, &'static str> {
        if first == '\\' { self.escaped_char() } else { Ok(first) }
    }

    /// The part after the first `[` of `[:alpha:]` or `[:^alpha:]`.
    fn named_class(&mut self) -> Result<(), &'static str> {
        let named = self.rest[1..].split_once(":]");
        let (name, rest) = named.ok_or("unknown name of a character class")?;
        if ClassAsciiKind::from_name(name.strip_prefix('^').unwrap_or(name)).is_none() {
            return Err("unknown name of a character class");
        }
        self.to.extend(["[:", name, ":]"]);
        self.rest = rest;
        Ok(())
    }

    /// The part after the backslash of a class such as `\d`, `\pL` or `\p{^Greek}`. Returns false if it is no
    /// class.
    fn escaped_class(&mut self) -> Result<bool, &'static str> {
        let Some(kind @ ('d' | 'D' | 's' | 'S' | 'w' | 'W' | 'p' | 'P')) = self.peek() else {
            return Ok(false);
        };
        self.next();
        if !matches!(kind, 'p' | 'P') {
            self.to.extend(['\\', kind]);
            return Ok(true);
        }
        let unclosed = "unclosed name of a Unicode class";
        if !self.take("{") {
            let name = self.next().ok_or(unclosed)?;
            self.to.extend(['\\', kind, name]);
            return Ok(true);
        }
        let is_negated = self.take("^") != (kind == 'P');
        let (name, rest) = self.rest.split_once('}').ok_or(unclosed)?;
        self.to.extend([if is_negated { r"\P{" } else { r"\p{" }, name, "}"]);
        self.rest = rest;
        Ok(true)
    }

    /// The character that an escape sequence stands for. The backslash has already been read.
    fn escaped_char(&mut self) -> Result<char, &'static str> {
        let code = match self.next().ok_or("a backslash at the end")? {
            'a' => 0x07,
            't' => 0x09,
            'n' => 0x0a,
            'v' => 0x0b,
            'f' => 0x0c,
            'r' => 0x0d,
            'x' if self.take("{") => {
                let (digits, rest) = self.rest.split_once('}').ok_or(INVALID_CODE)?;
                self.rest = rest;
                hexadecimal(digits)?
            }
            'x' => {
                let (digits, rest) = self.rest.split_at_checked(2).ok_or(INVALID_CODE)?;
                self.rest = rest;
                hexadecimal(digits)?
            }
            first @ '0'..='7' if first == '0' || self.peek().is_some_and(|next| next.is_digit(8)) => {
                let mut code = first.to_digit(8).unwrap_or(0);
                for _ in 1..3 {
                    let Some(digit) = self.peek().and_then(|next| next.to_digit(8)) else { break };
                    self.next();
                    code = code * 8 + digit;
                }
                code
            }
            '1'..='9' => return Err("backreferences are not supported"),
            other if other.is_ascii_alphanumeric() => return Err("unknown escape sequence"),
            itself => return Ok(itself),
        };
        char::from_u32(code).ok_or(INVALID_CODE)
    }

    fn literal(&mut self, literal: char) {
        if is_meta_character(literal) {
            self.to.push('\\');
        }
        self.to.push(literal);
    }
}

fn hexadecimal(digits: &str) -> Result<u32, &'static str> {
    let are_digits = digits.bytes().all(|digit| digit.is_ascii_hexdigit());
    u32::from_str_radix(digits, 16).ok().filter(|_| are_digits).ok_or(INVALID_CODE)
}

/// Whether a `{` begins a repetition such as `{2}`, `{2,}` or `{2,3}`. Otherwise it is a plain character.
fn is_repetition(after_brace: &str) -> bool {
    let is_number = |text: &str| {
        let has_digits = !text.is_empty() && text.bytes().all(|digit| digit.is_ascii_digit());
        has_digits && (text == "0" || !text.starts_with('0'))
    };
    let end = after_brace.find(|next: char| next != ',' && !next.is_ascii_digit());
    let Some((counts, rest)) = end.map(|end| after_brace.split_at(end)) else { return false };
    let (min, max) = counts.split_once(',').unwrap_or((counts, ""));
    rest.starts_with('}') && is_number(min) && (max.is_empty() || is_number(max))
}
