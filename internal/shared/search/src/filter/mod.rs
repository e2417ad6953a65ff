//! A condition on the fields of a record, in JMESPath. The library parses and evaluates it.
//!
//! | module | contents |
//! |---|---|
//! | `source` | lets people write numbers and truth values without backticks, and explains mistakes |
//! | `check` | refuses what could take more than linear time or memory, and mistakes that would match nothing |
//! | `compare` | compares exactly: times as times, and numbers with their texts |
//! | `number` | keeps all digits of long numbers |
//! | `members` | finds some members of an object without parsing the others |

mod check;
mod compare;
mod members;
mod number;
mod source;

use std::{collections::BTreeMap, fmt, str::FromStr};

use jmespath::{Context, Rcvar, Runtime, Variable, ast::Ast, interpret};

use crate::{Headers, Host, Record, Scope, looks_like_json, without_mark};

/// The most memory that a value and an object take in a tree, with the lists that an evaluation makes of them.
const VALUE_BYTES: usize = 224;
const OBJECT_BYTES: usize = 512;

/// It sees a record as an object with `key`, `value`, `headers`, `partition`, `offset` and `timestamp`.
pub struct Filter {
    condition: Ast,
    runtime: Runtime,
    /// The fields of the record that the condition names.
    fields: Vec<Field>,
    /// The members of the value that it names, unless it needs the whole value. Skipping the others saves most of the time.
    members: Option<Vec<String>>,
    memory: usize,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Field {
    Key,
    Value,
    Headers,
    Partition,
    Offset,
    Timestamp,
}

const FIELDS: [(&str, Field); 6] = [
    ("key", Field::Key),
    ("value", Field::Value),
    ("headers", Field::Headers),
    ("partition", Field::Partition),
    ("offset", Field::Offset),
    ("timestamp", Field::Timestamp),
];

impl FromStr for Filter {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        check::checked(source::parse(text)?)
    }
}

impl Filter {
    pub(crate) fn memory(&self) -> usize {
        self.memory
    }

    pub(crate) fn matches<'a>(&self, record: &Record<'a, impl Headers<'a>>, host: &mut impl Host) -> bool {
        let mut tree = Tree { host, bytes: 0, members: self.members.as_deref() };
        let used = FIELDS.iter().filter(|(_, field)| self.fields.contains(field));
        let fields = used.map(|(name, field)| Some(((*name).into(), tree.field(*field, record)?.into())));
        fields.collect::<Option<_>>().is_some_and(|fields| {
            let root = Rcvar::new(Variable::Object(fields));
            let mut context = Context::new("", &self.runtime);
            interpret(&root, &self.condition, &mut context).is_ok_and(|it| it.is_truthy())
        })
    }
}

/// Builds the fields of one record. Each method returns `None` if there is no space.
struct Tree<'a, H> {
    host: &'a mut H,
    bytes: usize,
    members: Option<&'a [String]>,
}

impl<H: Host> Tree<'_, H> {
    fn field<'a>(&mut self, field: Field, record: &Record<'a, impl Headers<'a>>) -> Option<Variable> {
        let number = |number: i64| Some(Variable::Number(number.into()));
        match field {
            Field::Key => self.data(Scope::Key, record.key),
            Field::Value => self.data(Scope::Value, record.value),
            Field::Headers => {
                let mut headers = BTreeMap::new();
                for (name, value) in record.headers.clone() {
                    self.take(VALUE_BYTES + name.len())?;
                    headers.insert(name.into(), self.data(Scope::Header, value)?.into());
                }
                Some(Variable::Object(headers))
            }
            Field::Partition => number(record.partition.into()),
            Field::Offset => number(record.offset),
            Field::Timestamp => number(record.timestamp),
        }
    }

    /// Objects, arrays and strings of JSON are parsed. Anything else is a text.
    fn data(&mut self, scope: Scope, bytes: Option<&[u8]>) -> Option<Variable> {
        let Some(bytes) = bytes else { return Some(Variable::Null) };
        let decoded = (scope != Scope::Header).then(|| self.host.decode(scope, bytes)).flatten();
        let bytes = decoded.as_ref().map_or(bytes, String::as_bytes);
        if let (Scope::Value, Some(names)) = (scope, self.members) {
            self.take(bytes.len())?;
            if let [0, _, _, _, _, ..] = bytes {
                self.host.lacks_schema();
            }
            let mut object = BTreeMap::new();
            let found = members::find(without_mark(bytes), names);
            let mut is_parsed = found.is_ok() || !without_mark(bytes).trim_ascii_start().starts_with(b"{");
            for (name, json) in found.unwrap_or_default() {
                let member = self.json(json.get().as_bytes())?;
                is_parsed &= member.is_ok();
                object.insert(name.clone(), member.unwrap_or(Variable::Null).into());
            }
            if !is_parsed {
                self.host.cannot_parse();
            }
            return Some(Variable::Object(object));
        }
        if looks_like_json(bytes)
            && let Ok(json) = self.json(without_mark(bytes))?
        {
            return Some(json);
        }
        // Many lines of logs start with a bracket too.
        if let (Scope::Value, [b'{', ..] | [b'[', b'{' | b'[' | b'"', ..]) =
            (scope, without_mark(bytes).trim_ascii_start())
        {
            self.host.cannot_parse();
        }
        self.take(3 * bytes.len())?;
        Some(Variable::String(String::from_utf8_lossy(bytes).into()))
    }

    fn json(&mut self, bytes: &[u8]) -> Option<serde_json::Result<Variable>> {
        let count = |wanted| memchr::memchr_iter(wanted, bytes).count();
        let values = count(b',') + count(b'[');
        let objects = count(b'{');
        self.take(2 * bytes.len() + VALUE_BYTES * values + (VALUE_BYTES + OBJECT_BYTES) * objects)?;
        if number::has_long(bytes) {
            self.take(2 * bytes.len())?;
            return Some(serde_json::from_slice(&number::marked(bytes)));
        }
        Some(serde_json::from_slice(bytes))
    }

    fn take(&mut self, bytes: usize) -> Option<()> {
        self.bytes += bytes;
        self.host.has_space(self.bytes).then_some(())
    }
}

impl fmt::Debug for Filter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Filter").field("condition", &self.condition).finish_non_exhaustive()
    }
}
