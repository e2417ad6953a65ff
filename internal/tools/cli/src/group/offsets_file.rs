//! A file of offsets: topic, partition and offset on each line, as Kafka's tool and spreadsheets save it.
//!
//! With a line of headings, the columns may have any order, and there may be others.

use std::path::Path;

use ottla_client::admin::GroupOffsets;

use crate::{
    failure::{Failure, Result},
    text::{self, Fallback},
};

pub const FILE_MIB_MAX: u64 = 64;
const COLUMNS_MAX: usize = 1000;
/// The headings of the offset, in lower case and with only their letters. The second group counts if the first is missing.
const OFFSET_HEADINGS: [&[&str]; 2] =
    [&["offset", "new", "newoffset"], &["committed", "committedoffset", "currentoffset"]];

/// A line's number, and its fault.
type Fault = (usize, &'static str);

/// Reads the file. Returns its offsets, and their group if a column names it.
pub fn read(path: &Path) -> Result<(GroupOffsets, Option<String>)> {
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

/// The kind of a line before the first offset.
enum Line {
    Headings(Columns),
    /// It looks like headings, but has this fault. It may still be a title.
    Incomplete(&'static str),
    Other,
}

impl Columns {
    const USUAL: Self = Self { topic: 0, partition: 1, offset: 2, group: None, count: 3 };

    fn of_headings(fields: &[&str]) -> Result<Line, &'static str> {
        // A topic can have the name of a heading, but its line also has numbers.
        if fields.iter().any(|it| it.parse::<i64>().is_ok()) {
            return Ok(Line::Other);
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
        let count = 1 + fields.iter().rposition(|it| !it.is_empty()).unwrap_or_default();
        Ok(match (topic, partition, offset) {
            (Some(topic), Some(partition), Some(offset)) => {
                Line::Headings(Self { topic, partition, offset, group, count })
            }
            // The first two headings may be in another language.
            (None | Some(0), None | Some(1), Some(2)) if group.is_none() => {
                Line::Headings(Self { count, ..Self::USUAL })
            }
            (None, None, None) if count < Self::USUAL.count => Line::Other,
            (_, _, None) => Line::Incomplete("no heading names the offset; call that column offset"),
            (None, ..) => Line::Incomplete("no heading names the topic; call that column topic"),
            _ => Line::Incomplete("no heading names the partition; call that column partition"),
        })
    }

    fn read<'a>(self, fields: &[&'a str], separator: char) -> Result<(&'a str, i32, i64), &'static str> {
        // Without tabs, a further field may be the rest of a number such as 1,500.
        if separator != '\t' && fields.iter().skip(self.count).any(|it| !it.is_empty()) {
            return Err("this line has too many columns");
        }
        let field = |at: usize| fields.get(at).copied().ok_or("this line has too few columns");
        let (topic, partition, offset) = (field(self.topic)?, field(self.partition)?, field(self.offset)?);
        let partition = partition.parse().map_err(|_| "the partition is not a whole number")?;
        let offset = offset.parse().ok().filter(|it| *it >= 0);
        Ok((topic, partition, offset.ok_or("the offset is not a whole number from 0")?))
    }
}

fn parse(text: &str) -> Result<(GroupOffsets, Option<String>), Fault> {
    let mut offsets = GroupOffsets::new();
    let (mut headed, mut first_group) = (None::<(Columns, char)>, None);
    // A line before the headings is a title. If no headings follow, its fault counts.
    let mut title_fault = None;
    let mut lines = text.lines().flat_map(|line| line.split('\r')).zip(1..);
    while let Some((line, number)) = lines.next() {
        if line.starts_with('#') || line.starts_with("sep=") {
            continue;
        }
        let has_odd_quotes = |line: &str| line.matches('"').count() % 2 == 1;
        let mut row = line.to_owned();
        // A cell in quotes can have several lines.
        let mut is_in_cell = headed.is_some() && has_odd_quotes(line);
        while is_in_cell {
            let (next, _) = lines.next().ok_or((number, "a quote on this line has no end"))?;
            row.extend([" ", next]);
            is_in_cell = !has_odd_quotes(next);
        }
        let usual = headed.map(|(_, separator)| separator);
        let mut separators = usual.into_iter().chain(['\t', ';']);
        let separator = separators.find(|it| split(&row, *it).len() > 1).unwrap_or(',');
        let fields = split(&row, separator);
        if fields.iter().all(|it| it.is_empty()) {
            continue;
        }
        if offsets.is_empty() {
            match Columns::of_headings(&fields).map_err(|fault| (number, fault))? {
                Line::Headings(columns) => {
                    (headed, title_fault) = (Some((columns, separator)), None);
                    continue;
                }
                Line::Incomplete(fault) if headed.is_none() => {
                    title_fault = Some((number, fault));
                    continue;
                }
                Line::Incomplete(_) | Line::Other => {}
            }
        }
        let columns = headed.map_or(Columns::USUAL, |(columns, _)| columns);
        let (topic, partition, offset) = match columns.read(&fields, separator) {
            Ok(values) => title_fault.map_or(Ok(values), Err)?,
            Err(fault) if offsets.is_empty() && headed.is_none() => {
                title_fault.get_or_insert((number, fault));
                continue;
            }
            Err(fault) => return Err((number, fault)),
        };
        if let Some(group) = columns.group.and_then(|at| fields.get(at))
            && first_group.get_or_insert_with(|| group.to_string()) != group
        {
            return Err((number, "an earlier line is about another group; keep the lines of one group"));
        }
        if offsets.insert((topic.into(), partition), offset).is_some_and(|earlier| earlier != offset) {
            return Err((number, "an earlier line gives this partition another offset"));
        }
    }
    if offsets.is_empty() {
        return Err(title_fault.unwrap_or((1, "the file has no offsets")));
    }
    Ok((offsets, first_group.filter(|it| !it.is_empty())))
}

/// Splits a row at the separators outside of quotes.
pub fn split(row: &str, separator: char) -> Vec<&str> {
    let mut is_quoted = false;
    let fields = row.splitn(COLUMNS_MAX, |char| {
        is_quoted ^= char == '"';
        char == separator && !is_quoted
    });
    fields.map(|it| it.trim().trim_matches('"')).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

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
            "Offsets of May\n\nid;Topic Name;Partition;Offset;note\n1;a;0;1500;x,y\n2;b;2;7",
            "note,topic,partition,offset\n\"x, \"\"y\"\";\r\n# z\",a,0,1500\nx;y,b,2,7",
            "GROUP,TOPIC,PARTITION,CURRENT-OFFSET,LOG-END-OFFSET\ng,a,0,1500,1600\ng,b,2,7,9",
            "topic,partition,committed,new\na,0,1,1500\nb,2,1,7",
        ] {
            assert_eq!(parse(text).map(|it| it.0).as_ref(), Ok(&expected), "{text:?}");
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
            ("group,topic,partition,offset\ng,a,0,1\nh,b,0,1", 3, "another group"),
            ("topic,partition,offset,note\na,0,1,\"x\nb,0,1,y", 2, "no end"),
            ("topic,partition,lag\na,0,1", 1, "no heading names the offset"),
            ("May\nThema,Teil,Stand\na,0,1", 2, "no heading names the offset"),
            ("offset,name,partition\n1,a,0", 1, "no heading names the topic"),
            ("offset,topic,shard\n1,a,0", 1, "no heading names the partition"),
            ("a,0,x\nb,0,1", 1, "not a whole number"),
        ] {
            let found = parse(text).unwrap_err();
            assert!(found.0 == line && found.1.contains(fault), "{text:?}: {found:?}");
        }
    }

    proptest::proptest! {
        #[test]
        fn any_text_gives_offsets_or_a_line(text in "[a0-9,;\t\r\n\"# é-]{0,40}") {
            match parse(&text) {
                Ok((offsets, _)) => assert!(!offsets.is_empty() && offsets.values().all(|it| *it >= 0)),
                Err((line, _)) => assert!(line <= 1 + text.matches(['\r', '\n']).count()),
            }
        }
    }
}
