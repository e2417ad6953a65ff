//! A file of offsets: topic, partition and offset on each line, as Kafka's tool and spreadsheets save it.

use std::path::Path;

use ottla_client::admin::GroupOffsets;

use crate::{
    failure::{Failure, Result},
    text::{self, Fallback},
};

/// Reads the file.
pub fn read(path: &Path) -> Result<GroupOffsets> {
    parse(&text::read_file(path, Fallback::Refuse)?).map_err(|(line, fault)| {
        Failure::usage(format!("{}:{line}: {fault}", path.display()))
            .hint("Each line has a topic, a partition and an offset, as in orders,0,1500.")
    })
}

/// The error is a line's number, and its fault.
fn parse(text: &str) -> Result<GroupOffsets, (usize, &'static str)> {
    let mut offsets = GroupOffsets::new();
    for (line, number) in text.lines().flat_map(|line| line.split('\r')).zip(1..) {
        // The names of topics have neither separators nor quotes, so no field needs more of CSV's rules.
        let separator = ['\t', ';'].into_iter().find(|it| line.contains(*it)).unwrap_or(',');
        let fields: Vec<_> = line.split(separator).take(6).map(|it| it.trim().trim_matches('"')).collect();
        let is_heading = |offset: &str| ["offset", "new"].iter().any(|it| it.eq_ignore_ascii_case(offset));
        match fields[..] {
            _ if line.starts_with('#') || line.starts_with("sep=") || fields.concat().is_empty() => {}
            [_, _, offset, ..] if offsets.is_empty() && is_heading(offset) => {}
            // Only our own plain output has more columns. Elsewhere they may be the rest of a number such as 1,500.
            [topic, partition, offset, ref rest @ ..] if separator == '\t' || rest.concat().is_empty() => {
                let partition =
                    partition.parse().map_err(|_| (number, "the partition is not a whole number"))?;
                let offset = offset.parse().ok().filter(|it| *it >= 0);
                let offset = offset.ok_or((number, "the offset is not a whole number from 0"))?;
                if offsets.insert((topic.into(), partition), offset).is_some_and(|earlier| earlier != offset)
                {
                    return Err((number, "an earlier line gives this partition another offset"));
                }
            }
            _ => return Err((number, "this line does not have three columns")),
        }
    }
    if offsets.is_empty() { Err((1, "the file has no offsets")) } else { Ok(offsets) }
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
