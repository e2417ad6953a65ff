//! A file of offsets: topic, partition and offset on each line, as Kafka's tool and spreadsheets save it.
//!
//! The first line decides whether commas, semicolons or tabs separate the columns.
//! With a line of headings, the columns may have any order, and there may be others.

use std::{collections::BTreeMap, iter, path::Path};

use csv::{ReaderBuilder, StringRecord};
use ottla_client::admin::GroupOffsets;

use crate::{
    failure::{Failure, Result},
    text::{self, Fallback},
};

const FILE_MIB_MAX: u64 = 64;
const COLUMNS_MAX: usize = 1000;
const LINE_BREAKS: [char; 2] = ['\r', '\n'];
/// The headings of the offset, in lower case and with only their letters. The second group counts if the first is missing.
const OFFSET_HEADINGS: [&[&str]; 2] =
    [&["offset", "new", "newoffset"], &["committed", "committedoffset", "currentoffset"]];

/// An export has this offset for a partition without a commit.
const NO_OFFSET: i64 = -1;
const WRONG_OFFSET: &str = "the offset is not a whole number from 0";

/// A line's number, and its fault.
type Fault = (usize, &'static str);

/// The offsets of each group.
pub type Plans = BTreeMap<String, GroupOffsets>;

/// The groups that a file may be about.
#[derive(Clone, Copy, PartialEq)]
enum Groups<'a> {
    /// The result has its offsets under the empty name if no column names it.
    One,
    /// Each line names its group. Without headings, it begins with it, as in Kafka's export of several groups.
    Named { wanted: &'a str },
    /// Without headings, a line may begin with its group, as in Kafka's export. Other lines are about the default.
    /// As in Kafka's script, the last line about a partition counts.
    Many { default: Option<&'a str> },
}

/// Reads the offsets of a group, or of the only group in the file. Also returns their group if a column names it.
pub fn read(path: &Path, group: &str) -> Result<(GroupOffsets, Option<String>)> {
    let mut plans = read_with(path, &|text| parse_for_one(text, group))?;
    if let Some(offsets) = plans.remove(group) {
        return Ok((offsets, Some(group.into())));
    } else if plans.keys().nth(1).is_some() {
        let what = format!("{} has the offsets of several groups, but none of group {group}", path.display());
        return Err(Failure::usage(what).hint("To copy the offsets of another group, keep only its lines."));
    }
    let (group, offsets) = plans.into_iter().next().unwrap_or_default();
    Ok((offsets, Some(group).filter(|it| !it.is_empty())))
}

/// Reads a file that may have the offsets of several groups, or none.
pub fn read_groups(path: &Path, default: Option<&str>) -> Result<Plans> {
    read_with(path, &|text| parse(text, Groups::Many { default }))
}

fn read_with(path: &Path, parse: &dyn Fn(&str) -> Result<Plans, Fault>) -> Result<Plans> {
    parse(&text::read_up_to(path, Fallback::Refuse, FILE_MIB_MAX)?).map_err(|(line, fault)| {
        Failure::usage(format!("{}:{line}: {fault}", path.display())).hint(
            "Each line has a topic, a partition and an offset, as in orders,0,1500. \
             For other columns, begin with headings such as offset,topic,partition,note.",
        )
    })
}

/// The position of each column in a line.
#[derive(Clone, Copy)]
struct Columns {
    topic: usize,
    partition: usize,
    offset: usize,
    group: Option<usize>,
    count: usize,
}

/// A line of the file, or several if a cell in quotes has line breaks.
struct Row<'a> {
    /// The number of its first line.
    number: usize,
    text: &'a str,
    record: StringRecord,
}

impl Row<'_> {
    /// The fields, without blanks outside of quotes. A row with too many is cut off after the first that exceeds the limit.
    fn fields(&self) -> Vec<&str> {
        let fields = self.record.iter().take(COLUMNS_MAX + 1).map(|field| {
            let trimmed = field.trim();
            if trimmed == field || self.has_quoted(field) {
                field
            } else {
                // `csv` keeps quotes that follow a blank, as in `"a", "0"`.
                trimmed.trim_matches('"')
            }
        });
        fields.collect()
    }

    /// Whether quotes enclose the whole field.
    fn has_quoted(&self, field: &str) -> bool {
        self.text.contains(&format!("\"{}\"", field.replace('"', "\"\"")))
    }

    /// The name of a group, a spreadsheet's error and the heading of row numbers may look like a comment.
    fn is_comment(&self, may_begin_with_group: bool) -> bool {
        if !self.text.starts_with('#') && !self.text.starts_with("sep=") {
            return false;
        }
        let fields = self.fields();
        let is_content = match fields[0] {
            "#REF!" | "#N/A" | "#NAME?" | "#VALUE!" => true,
            "#" if matches!(Columns::of_headings(&fields), Ok(Some(_))) => true,
            _ => may_begin_with_group && Columns::WITH_GROUP.read(&fields, b',').is_ok(),
        };
        !is_content
    }
}

impl Columns {
    const USUAL: Self = Self { topic: 0, partition: 1, offset: 2, group: None, count: 3 };
    const WITH_GROUP: Self = Self { topic: 1, partition: 2, offset: 3, group: Some(0), count: 4 };

    /// `None` if the fields are values.
    fn of_headings(fields: &[&str]) -> Result<Option<Self>, &'static str> {
        let count = used(fields);
        if count < Self::USUAL.count {
            return Err("this line has too few columns; delete it if it is a title");
        }
        // A topic can have the name of a heading, but its line also has numbers.
        if fields.iter().any(|it| it.parse().is_ok_and(f64::is_finite)) {
            return Ok(None);
        }
        let letters = |field: &&str| field.to_lowercase().replace(|it: char| !it.is_alphabetic(), "");
        let headings: Vec<String> = fields.iter().map(letters).collect();
        let find = |names: &[&str]| {
            let mut found = (0..headings.len()).filter(|at| names.contains(&headings[*at].as_str()));
            match (found.next(), found.next()) {
                (_, Some(_)) => Err("two headings have the same meaning; rename one of them"),
                (first, None) => Ok(first),
            }
        };
        let offset = find(OFFSET_HEADINGS[0])?.map_or_else(|| find(OFFSET_HEADINGS[1]), |at| Ok(Some(at)))?;
        let (topic, partition) = (find(&["topic", "topicname"])?, find(&["partition", "partitionid"])?);
        let group = find(&["group", "groupid", "consumergroup"])?;
        match (topic, partition, offset) {
            (Some(topic), Some(partition), Some(offset)) => {
                Ok(Some(Self { topic, partition, offset, group, count }))
            }
            // The first two headings may be in another language.
            (None | Some(0), None | Some(1), Some(2)) if group.is_none() => {
                Ok(Some(Self { count, ..Self::USUAL }))
            }
            (_, _, None) => Err("no heading names the offset; call that column offset"),
            (None, ..) => Err("no heading names the topic; call that column topic"),
            _ => Err("no heading names the partition; call that column partition"),
        }
    }

    fn read<'a>(self, fields: &[&'a str], separator: u8) -> Result<(&'a str, i32, i64), &'static str> {
        // Without tabs, a further field may be the rest of a number such as 1,500.
        if separator != b'\t' && fields.iter().skip(self.count).any(|it| !it.is_empty()) {
            return Err("this line has too many columns");
        }
        let field = |at: usize| {
            fields
                .get(at)
                .copied()
                .ok_or("this line has too few columns, or another separator than the first line")
        };
        let topic = field(self.topic)?;
        let partition = field(self.partition)?;
        let offset = field(self.offset)?;
        let partition = partition.parse().map_err(|_| "the partition is not a whole number")?;
        let offset = offset.parse().ok().filter(|it| *it >= NO_OFFSET);
        Ok((topic, partition, offset.ok_or(WRONG_OFFSET)?))
    }
}

/// A fourth column is a group only if every line has one. Otherwise it may be the rest of a number such as 1,500.
fn parse_for_one(text: &str, wanted: &str) -> Result<Plans, Fault> {
    parse(text, Groups::One).or_else(|fault| match parse(text, Groups::Named { wanted }) {
        Err(later) if later.0 > fault.0 => Err(later),
        named => named.map_err(|_| fault),
    })
}

fn parse(text: &str, groups: Groups<'_>) -> Result<Plans, Fault> {
    let mut plans = Plans::new();
    let mut headed: Option<Columns> = None;
    let wanted = match groups {
        Groups::One => None,
        Groups::Named { wanted } => Some(wanted),
        Groups::Many { default } => default,
    };
    // It counts only if the file lacks the wanted group, because the other group's offsets may then be copied.
    let mut other_groups_fault = None;
    let is_strict = !matches!(groups, Groups::Many { .. });
    let separator = separator(text, groups);
    for row in rows(text, separator) {
        let number = row.number;
        let is_comment = row.is_comment(groups != Groups::One && headed.is_none());
        // `csv` lets a quote without an end take in the following lines. Only a column with a heading may have line breaks.
        let may_have_breaks = |field| headed.is_some() && !is_comment && row.has_quoted(field);
        if row.record.iter().take(COLUMNS_MAX + 1).any(|it| it.contains(LINE_BREAKS) && !may_have_breaks(it))
        {
            return Err((number, "a quote on this line has no end"));
        }
        let fields = row.fields();
        if is_comment {
            // In a column of free text, the sign may be part of that text.
            if headed
                .is_some_and(|it| it.topic > 0 && it.group != Some(0) && it.read(&fields, separator).is_ok())
            {
                return Err((
                    number,
                    "this line has an offset, but looks like a comment; delete the line or its #",
                ));
            }
            continue;
        } else if fields.len() > COLUMNS_MAX {
            return Err((number, "this line has too many columns"));
        } else if used(&fields) == 0 {
            continue;
        }
        if plans.is_empty() && headed.is_none() {
            headed = Columns::of_headings(&fields).map_err(|fault| (number, fault))?;
            if headed.is_some() {
                continue;
            }
        }
        let has_group = groups != Groups::One && used(&fields) == Columns::WITH_GROUP.count;
        let columns = headed.unwrap_or(if has_group { Columns::WITH_GROUP } else { Columns::USUAL });
        let (topic, partition, offset) = columns.read(&fields, separator).map_err(|fault| (number, fault))?;
        let named = columns.group.and_then(|at| fields.get(at)).map(|it| (*it).to_owned());
        let group = match (groups, plans.keys().next()) {
            (Groups::One, Some(first)) if named.as_ref().is_some_and(|it| it != first) => {
                return Err((number, "an earlier line is about another group; keep the lines of one group"));
            }
            (Groups::One, first) => named.or(first.cloned()).unwrap_or_default(),
            (Groups::Named { .. }, _) => {
                named.filter(|it| !it.is_empty()).ok_or((number, "this line names no group"))?
            }
            (Groups::Many { default }, _) => {
                let fault = "this line names no group; begin it with its group, or give one --group";
                named.filter(|it| !it.is_empty()).or(default.map(String::from)).ok_or((number, fault))?
            }
        };
        if offset == NO_OFFSET {
            if wanted.is_none_or(|it| it == group) {
                return Err((number, WRONG_OFFSET));
            }
            other_groups_fault.get_or_insert((number, WRONG_OFFSET));
        }
        let offsets = plans.entry(group).or_default();
        let earlier = offsets.insert((topic.into(), partition), offset);
        if is_strict && earlier.is_some_and(|it| it != offset) {
            return Err((number, "an earlier line gives this partition another offset"));
        }
    }
    match other_groups_fault.filter(|_| !wanted.is_some_and(|it| plans.contains_key(it))) {
        Some(fault) => Err(fault),
        None if plans.is_empty() && is_strict => Err((1, "the file has no offsets")),
        None => Ok(plans),
    }
}

/// The number of fields without the empty ones at the end.
fn used(fields: &[&str]) -> usize {
    fields.iter().rposition(|it| !it.is_empty()).map_or(0, |last| last + 1)
}

/// The separator that gives the first row headings or an offset, or else the most columns.
fn separator(text: &str, groups: Groups<'_>) -> u8 {
    let fit = |separator: &u8| {
        let mut rows = rows(text, *separator);
        let row = rows.find(|it| !it.is_comment(groups != Groups::One) && used(&it.fields()) > 0)?;
        let fields = row.fields();
        let has_offset =
            [Columns::USUAL, Columns::WITH_GROUP].iter().any(|it| it.read(&fields, *separator).is_ok());
        Some((has_offset || matches!(Columns::of_headings(&fields), Ok(Some(_))), used(&fields)))
    };
    b",;\t".iter().copied().max_by_key(fit).unwrap_or(b',')
}

fn rows(text: &str, separator: u8) -> impl Iterator<Item = Row<'_>> {
    let mut reader = ReaderBuilder::new()
        .has_headers(false)
        .flexible(true)
        .delimiter(separator)
        .from_reader(text.as_bytes());
    // `csv` counts neither the empty lines before a row, nor lines that end with only a carriage return.
    let mut number = 1;
    let mut last_start = 0;
    iter::from_fn(move || {
        let mut record = StringRecord::new();
        let before = reader.position().byte() as usize;
        if !reader.read_record(&mut record).expect("UTF-8 in memory is always valid for a flexible reader") {
            return None;
        }
        let end = reader.position().byte() as usize;
        let row = text[before..end].trim_start_matches(LINE_BREAKS);
        let start = end - row.len();
        let passed = &text[last_start..start];
        number += passed.matches(LINE_BREAKS).count() - passed.matches("\r\n").count();
        last_start = start;
        Some(Row { number, text: row.trim_end_matches(LINE_BREAKS), record })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<GroupOffsets, Fault> {
        parse_for_one(text, "g").map(|it| it.into_iter().next().unwrap().1)
    }

    #[test]
    fn a_missing_offset_matters_only_in_the_lines_that_are_used() {
        let expected = GroupOffsets::from([(("a".into(), 0), 5)]);
        for text in
            ["h,a,0,-1\ng,a,0,5", "g,a,0,5\nh,a,0,-1", "group,topic,partition,offset\nh,a,0,-1\ng,a,0,5"]
        {
            assert_eq!(parse(text).as_ref(), Ok(&expected), "{text:?}");
        }
        for text in ["h,a,0,5\ng,a,0,-1", "h,a,0,5\nh,a,1,-1", "h,a,0,5\ni,a,0,-1"] {
            assert_eq!(parse(text), Err((2, WRONG_OFFSET)), "{text:?}");
        }
    }

    #[test]
    fn every_line_may_name_its_group() {
        let offsets = |topic: &str, offset| GroupOffsets::from([((topic.into(), 0), offset)]);
        let expected = Plans::from([("g".into(), offsets("a", 5)), ("h,i".into(), offsets("12", 7))]);
        for text in ["g,a,0,5\n\"h,i\",12,0,7\n\n", "offset;group;topic;partition\n5;g;a;0\n7;h,i;12;0"] {
            assert_eq!(parse_for_one(text, "g").as_ref(), Ok(&expected), "{text:?}");
        }
        for line in ["g,a,0,6", "g,a,1,1,500", "g,a,1,x"] {
            assert_eq!(parse(&format!("g,a,0,5\nh,a,0,7\n{line}")).unwrap_err().0, 3, "{line}");
        }
    }

    #[test]
    fn a_file_for_kafkas_script_may_have_several_groups() {
        let read = |text: &str, default| {
            let plans = super::parse(text, Groups::Many { default })?;
            let lines = plans.iter().flat_map(|(group, offsets)| {
                offsets
                    .iter()
                    .map(move |((topic, number), offset)| format!("{group} {topic} {number} {offset}"))
            });
            Ok::<_, Fault>(Vec::from_iter(lines).join("|"))
        };
        for (text, default, expected) in [
            ("g,a,0,5\nh,a,0,7", None, "g a 0 5|h a 0 7"),
            ("sep=;\r\ng;a;0;5;\r\n;;;;\r\nh;a;0;7;", None, "g a 0 5|h a 0 7"),
            ("g\ta\t0\t5\nb\t1\t7", Some("g"), "g a 0 5|g b 1 7"),
            ("# May\nOffset;Group;Topic;Partition\n5;g;a;0\n7;h;a;0", Some("g"), "g a 0 5|h a 0 7"),
            ("a\t0\t1500\t7\t3", Some("g"), "g a 0 1500"),
            ("# saved\n#g;x,a,0,5\n\"h,\"\"y\"\"z\",a,0,7", None, "#g;x a 0 5|h,\"y\"z a 0 7"),
            ("\" g\",a,0,5\n h , a , 0 , 7", None, " g a 0 5|h a 0 7"),
            ("g;h;i;j;k,a,0,5", None, "g;h;i;j;k a 0 5"),
            ("g,a,0,5\ng,a,0,6", None, "g a 0 6"),
            ("\n", None, ""),
        ] {
            assert_eq!(read(text, default).as_deref(), Ok(expected), "{text:?}");
        }
        for text in ["g,a,0,5\na,1,5", "g,a,0,5\ng,a,1,1,500", "g;a;0;5\ng;a;1;1.500"] {
            assert_eq!(read(text, None).unwrap_err().0, 2, "{text:?}");
        }
        assert_eq!(read("g;a;0.0;5.0", None), Err((1, "the partition is not a whole number")));
    }

    #[test]
    fn files_are_read_as_people_save_them() {
        let expected = GroupOffsets::from([(("a".into(), 0), 1500), (("b".into(), 2), 7)]);
        for text in [
            "\na,0,1500\nb,2,7",
            "sep=;\r\nTopic;Partition;Offset\r\na;0;1500\r\n;;\r\nb;2;7;\r\n",
            "# saved\r\"a\", \"0\", \"1500\"\rb,2,7\r",
            "a\t0\t1500\t-\t3\nb\t2\t7\t9\t0\n",
            "Thema,Teil,Offset\na,0,1500\nb,2,7",
            "offset,partition,topic\n1500,0,a\n7,2,b",
            "topic,offset,partition\na,1500,0\nb,7,2",
            "# Offsets of May\n\nid;Topic Name;Partition;Offset;note\n1;a;0;1500;x,y\n2;b;2;7",
            "note,topic,partition,offset\n\"x, \"\"y\"\";\r\n# z\",a,0,1500\nx;y,b,2,7",
            "GROUP,TOPIC,PARTITION,CURRENT-OFFSET,LOG-END-OFFSET\ng,a,0,1500,1600\ng,b,2,7,9",
            "\u{feff}a,0,1500\r\nb,2,7\r\n",
            "topic,partition,committed,new\na,0,1,1500\nb,2,1,7",
            "#,topic,partition,offset\n1,a,0,1500\n2,b,2,7",
            "topic,partition,offset\na,0,1500\n#c,0,1\nb,2,7",
        ] {
            assert_eq!(parse(text).as_ref(), Ok(&expected), "{text:?}");
        }
    }

    #[test]
    fn a_doubtful_line_is_refused() {
        for line in
            ["a,1,\"1,500\"", "a,1,1,500", "a;1;1.500", "a,1,1.5E+11", "a,1,-1", "a,1", "g,a,1,5", "a,0,6"]
        {
            assert_eq!(parse(&format!("a,0,5\r\n{line}")).unwrap_err().0, 2, "{line}");
        }
    }

    #[test]
    fn headings_do_not_hide_a_doubtful_line() {
        for (text, line, fault) in [
            ("partition,topic,offset\n0,a,1,500", 2, "too many columns"),
            ("topic,partition,offset,note\na,0", 2, "too few columns"),
            ("topic,partition,offset,new offset\na,0,1,2", 1, "same meaning"),
            ("group,topic,partition,offset\ng,a,0,1\n,b,0,1", 3, "another group"),
            ("topic,partition,offset,note\na,0,1,\"x\nb,0,1,y", 2, "no end"),
            ("topic,partition,lag\na,0,1", 1, "no heading names the offset"),
            ("\r\nThema,Teil,Stand\na,0,1", 2, "no heading names the offset"),
            ("offset,name,partition\n1,a,0", 1, "no heading names the topic"),
            ("offset,topic,shard\n1,a,0", 1, "no heading names the partition"),
            ("May;;\ntopic;partition;offset\na;0;1", 1, "a title"),
            ("a,0,1\r\n\r\n\rb;0;1", 4, "another separator"),
            ("a\t0\t1\t\"x\nb\t0\t1\ty\"", 1, "no end"),
            ("a,0,1\n# x,\"y\nb,0,1", 2, "no end"),
            ("a,0,x\nb,0,1", 1, "not a whole number"),
            ("note,topic,partition,offset\n#1 outage,a,0,1\nlater,a,1,7", 2, "looks like a comment"),
            ("topic,partition,offset,note\na,0,1,\"5 disk\na,1,7,3\" disk", 2, "no end"),
        ] {
            let found = parse(text).unwrap_err();
            assert!(found.0 == line && found.1.contains(fault), "{text:?}: {found:?}");
        }
    }

    #[test]
    fn an_error_of_a_spreadsheet_is_no_comment() {
        let expected = GroupOffsets::from([(("#REF!".into(), 0), 1500), (("a".into(), 1), 7)]);
        assert_eq!(parse("#REF!,0,1500\na,1,7"), Ok(expected));
    }

    proptest::proptest! {
        #[test]
        fn any_text_gives_offsets_or_a_line(text in "[a0-9,;\t\r\n\"# é-]{0,40}") {
            match parse(&text) {
                Ok(offsets) => assert!(!offsets.is_empty() && offsets.values().all(|it| *it >= 0)),
                Err((line, _)) => assert!(line <= 1 + text.matches(['\r', '\n']).count()),
            }
        }
    }
}
