//! Splits TOML into sections with flat keys, and remembers their lines. No error repeats a value, because it may be a password.

use std::collections::BTreeMap;

use toml::{
    Spanned,
    de::{DeTable, DeValue},
};

use super::sources::{SourceFile, Sources};
use crate::{
    failure::{Failure, Result},
    lookup, profile_file,
};

/// A section such as `[topics.orders]` or `[[acls]]`.
pub struct Section {
    /// Empty in a list of sections.
    pub name: String,
    pub line: usize,
    pub fields: BTreeMap<String, Field>,
}

/// The value of a key.
pub struct Field {
    pub line: usize,
    /// The elements of an array, or the single value.
    pub values: Vec<String>,
}

/// The lines of a section and of its keys.
#[derive(Clone, Default)]
pub struct Lines {
    pub section: usize,
    keys: Vec<(String, usize)>,
}

/// The files, and the mistakes that were found in them so far.
pub struct Document<'a> {
    pub sources: &'a Sources,
    parts: Vec<Part<'a>>,
    /// The index of the part that is being read.
    current: usize,
    mistakes: Vec<(usize, Failure)>,
}

struct Part<'a> {
    file: &'a SourceFile,
    line_ends: Vec<usize>,
    root: DeTable<'a>,
}

/// The failure for a key that is not one of `known`.
pub fn unknown_key(key: &str, known: &[&str]) -> Failure {
    let hint =
        lookup::suggestion(key, known).unwrap_or_else(|| format!("The keys are {}.", known.join(", ")));
    Failure::usage(format!("there is no key {key} here")).hint(hint)
}

impl Section {
    pub fn lines(&self) -> Lines {
        Lines {
            section: self.line,
            keys: self.fields.iter().map(|(key, it)| (key.clone(), it.line)).collect(),
        }
    }
}

impl Field {
    pub fn single(&self, key: &str) -> Result<String> {
        match &self.values[..] {
            [value] => Ok(value.clone()),
            _ => Err(Failure::usage(format!("{key} takes a single value"))),
        }
    }

    pub fn flag(&self, key: &str) -> Result<bool> {
        self.single(key)?.parse().map_err(|_| Failure::usage(format!("{key} must be true or false")))
    }
}

impl Lines {
    /// Adds the line of this key, or else that of the section.
    pub fn locate_key(&self, sources: &Sources, key: &str, failure: Failure) -> Failure {
        let line = self.keys.iter().find(|it| it.0 == key).map_or(self.section, |it| it.1);
        sources.at(line, failure)
    }

    /// The same for the longest key that a broker's refusal mentions. Kafka's responses name a wrong setting only in their text.
    pub fn locate(&self, sources: &Sources, failure: Failure) -> Failure {
        let named = self.keys.iter().filter(|(key, _)| failure.message.contains(key.as_str()));
        let line = named.max_by_key(|(key, _)| key.len()).map_or(self.section, |it| it.1);
        sources.at(line, failure)
    }
}

impl<'a> Document<'a> {
    /// `kinds` are the valid keys at the top level.
    pub fn parse(sources: &'a Sources, kinds: &[&str]) -> Result<Self> {
        let mut document = Self { sources, parts: Vec::new(), current: 0, mistakes: Vec::new() };
        for (at, file) in sources.files().iter().enumerate() {
            let root = profile_file::parse(&file.path, &file.text)?;
            let line_ends = file.text.match_indices('\n').map(|it| it.0).collect();
            document.parts.push(Part { file, line_ends, root: DeTable::new() });
            document.current = at;
            for key in root.keys().filter(|it| !kinds.contains(&&**it.get_ref())) {
                document.refuse(document.line(key), unknown_key(key.get_ref(), kinds));
            }
            document.parts[at].root = root;
        }
        Ok(document)
    }

    /// Takes the sections `[KIND.NAME]`.
    pub fn named(&mut self, kind: &str) -> Vec<Section> {
        let form = format!("[{kind}.NAME]");
        let mut sections = Vec::new();
        let mut lines = BTreeMap::new();
        for at in 0..self.parts.len() {
            let Some(all) = self.take(at, kind) else { continue };
            for (name, value) in self.table(&all, &form).into_iter().flatten() {
                let line = self.line(name);
                match lines.insert(name.get_ref().to_string(), line).map(|it| self.sources.place(it)) {
                    Some(other) => self.refuse(line, Failure::usage(format!("{other} has this section too"))),
                    None => sections.extend(self.section(name.get_ref(), line, value, &form)),
                }
            }
        }
        sections
    }

    /// Takes the sections `[[KIND]]`. `None` if no file mentions them.
    pub fn listed(&mut self, kind: &str) -> Option<Vec<Section>> {
        let form = format!("[[{kind}]]");
        let mut sections = None::<Vec<_>>;
        for at in 0..self.parts.len() {
            let Some(all) = self.take(at, kind) else { continue };
            if let Some(list) =
                self.check(self.line(&all), all.get_ref().as_array().ok_or_else(|| wrong_form(&form)))
            {
                sections
                    .get_or_insert_default()
                    .extend(list.iter().filter_map(|it| self.section("", self.line(it), it, &form)));
            }
        }
        sections
    }

    /// Passes each key to `read`, and records its failures. Returns whether there were none.
    pub fn read_fields(&mut self, section: &Section, mut read: impl FnMut(&str, &Field) -> Result) -> bool {
        let before = self.mistakes.len();
        for (key, field) in &section.fields {
            self.check(field.line, read(key, field));
        }
        self.mistakes.len() == before
    }

    pub fn check<T>(&mut self, line: usize, result: Result<T>) -> Option<T> {
        result.map_err(|failure| self.refuse(line, failure)).ok()
    }

    pub fn refuse(&mut self, line: usize, failure: Failure) {
        self.mistakes.push((line, self.sources.at(line, failure)));
    }

    /// The mistakes in the order of their lines.
    pub fn into_mistakes(mut self) -> Vec<Failure> {
        self.mistakes.sort_by_key(|it| it.0);
        self.mistakes.into_iter().map(|it| it.1).collect()
    }

    /// Begins to read a key at the top level of a part.
    fn take(&mut self, part: usize, kind: &str) -> Option<Spanned<DeValue<'a>>> {
        self.current = part;
        self.parts[part].root.remove(kind)
    }

    fn line<T>(&self, item: &Spanned<T>) -> usize {
        let Part { file, line_ends, .. } = &self.parts[self.current];
        file.lines_before + 1 + line_ends.partition_point(|end| *end < item.span().start)
    }

    fn table<'v>(&mut self, value: &'v Spanned<DeValue<'a>>, form: &str) -> Option<&'v DeTable<'a>> {
        self.check(self.line(value), value.get_ref().as_table().ok_or_else(|| wrong_form(form)))
    }

    fn section(
        &mut self,
        name: &str,
        line: usize,
        value: &Spanned<DeValue<'a>>,
        form: &str,
    ) -> Option<Section> {
        let table = self.table(value, form)?;
        let before = self.mistakes.len();
        let mut section = Section { name: name.into(), line, fields: BTreeMap::new() };
        self.flatten("", table, &mut section.fields);
        (self.mistakes.len() == before).then_some(section)
    }

    /// Joins the names of nested tables, which is how TOML reads `retention.ms`.
    fn flatten(&mut self, prefix: &str, table: &DeTable<'a>, fields: &mut BTreeMap<String, Field>) {
        for (key, value) in table {
            let line = self.line(key);
            let key = format!("{prefix}{}", key.get_ref());
            let is_heading =
                self.parts[self.current].file.text.get(value.span()).is_some_and(|it| it.starts_with('['));
            let values: Option<Vec<_>> = match value.get_ref() {
                DeValue::Table(inner) if is_heading || inner.is_empty() => {
                    let hint = "Put a name with dots in quotes, as in [topics.\"orders.eu\"]. Settings need no heading.";
                    self.refuse(line, Failure::usage("a section cannot have sections of its own").hint(hint));
                    continue;
                }
                DeValue::Table(inner) => {
                    self.flatten(&format!("{key}."), inner, fields);
                    continue;
                }
                DeValue::Array(values) => values.iter().map(|it| as_text(it.get_ref())).collect(),
                value => as_text(value).map(|it| vec![it]),
            };
            match values.map(|values| fields.insert(key.clone(), Field { line, values })) {
                Some(None) => {}
                Some(Some(_)) => self.refuse(line, Failure::usage(format!("{key} is given twice"))),
                None => self.refuse(line, Failure::usage(format!("put the value of {key} in quotes"))),
            }
        }
    }
}

fn wrong_form(form: &str) -> Failure {
    Failure::usage(format!("expected a section of the form {form}"))
}

fn as_text(value: &DeValue<'_>) -> Option<String> {
    match value {
        DeValue::String(text) => Some(text.to_string()),
        DeValue::Integer(it) => Some(i128::from_str_radix(it.as_str(), it.radix()).ok()?.to_string()),
        DeValue::Float(it) => Some(it.as_str().parse::<f64>().ok()?.to_string()),
        DeValue::Boolean(flag) => Some(flag.to_string()),
        _ => None,
    }
}
