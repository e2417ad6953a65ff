//! The mark of an unfinished undelete: a commit of [`MARK_GROUP`] in the topic's first partition. Deleting a topic deletes its
//! commits, so the mark cannot pass to another topic of the same name.
//!
//! Its metadata is `TIME NAME PARTITIONS GROUPS PAUSED...`. It may have only the first two words, as it does just after the topic's
//! creation.

use ottla_cli_shared::failure::Result;
use ottla_client::{Admin, admin::Commit};
pub use ottla_records::copied::UNDELETE_GROUP as MARK_GROUP;

#[derive(Clone, Debug, PartialEq)]
pub struct Mark {
    /// The restore point, in milliseconds since 1970.
    pub moment: i64,
    /// The name of the deleted topic.
    pub original: String,
    /// How many partitions the topic had before the first run. 0 if that run has created it.
    pub partitions_before: i32,
    /// The number of restored groups, once all records and groups are complete.
    pub groups: Option<usize>,
    /// The CRCs of the names of the queues that stay paused afterwards. `None` until a run has looked for them.
    pub paused: Option<Vec<u32>>,
}

impl Mark {
    pub async fn read(admin: &Admin, topic: &str) -> Result<Option<Self>> {
        let commits = admin.read_commits(MARK_GROUP, Some(&[(topic.into(), 0)]), false).await?;
        Ok(commits.values().find_map(|it| Self::parse(&it.metadata)))
    }

    pub async fn write(&self, admin: &Admin, topic: &str) -> Result {
        let commit = Commit { offset: 0, metadata: self.to_text() };
        let refused = admin.write_commits(MARK_GROUP, &[((topic.into(), 0), commit)].into()).await?;
        Ok(refused.into_values().next().map_or(Ok(()), Err)?)
    }

    pub fn is_recreated(&self) -> bool {
        self.partitions_before > 0
    }

    fn to_text(&self) -> String {
        let Some(paused) = &self.paused else { return format!("{} {}", self.moment, self.original) };
        let groups = self.groups.map_or("-".into(), |it| it.to_string());
        let paused = String::from_iter(paused.iter().map(|it| format!(" {it}")));
        format!("{} {} {} {groups}{paused}", self.moment, self.original, self.partitions_before)
    }

    fn parse(text: &str) -> Option<Self> {
        let [moment, original, ref rest @ ..] = Vec::from_iter(text.split(' '))[..] else { return None };
        let moment = moment.parse().ok()?;
        let original = original.into();
        let [partitions, groups, paused @ ..] = rest else {
            return Some(Self { moment, original, partitions_before: 0, groups: None, paused: None });
        };
        let paused = Some(paused.iter().map(|it| it.parse().ok()).collect::<Option<_>>()?);
        Some(Self {
            moment,
            original,
            partitions_before: partitions.parse().ok()?,
            groups: groups.parse().ok(),
            paused,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mark_of_this_version_or_of_0_5_is_read() {
        let old = Mark { moment: 5, original: "t".into(), partitions_before: 0, groups: None, paused: None };
        assert_eq!((Mark::parse("5 t").as_ref(), &*old.to_text()), (Some(&old), "5 t"));
        for (groups, paused) in [(None, vec![]), (Some(2), vec![7, u32::MAX])] {
            let mark = Mark { partitions_before: 3, groups, paused: Some(paused), ..old.clone() };
            assert_eq!(Mark::parse(&mark.to_text()), Some(mark));
        }
        assert_eq!(Mark::parse(""), None);
    }
}
