//! Copies groups, queues, schemas, settings and users. Only the last run does that, and it copies them all.

use std::{collections::HashSet, mem};

use ottla_storage::{
    GroupChange, GroupStore, OffsetStore, QueueChange, QueueStore, SchemaChange, SchemaRow, SchemaStore,
    SecurityChange, SecurityRows, SecurityStore, SettingStore, SettingsOwner,
};

use super::{Result, copier::Copier, counted, say};

/// How many rows one change of the database has.
const ROWS_AT_ONCE: usize = 1000;
/// A change with waiting records or schemas ends with the one that exceeds this many bytes.
const BYTES_AT_ONCE: usize = 1 << 20;

impl Copier<'_> {
    /// Returns the number of groups.
    pub(super) fn copy_groups(&mut self) -> Result<usize> {
        let source = self.source;
        let mut count = 0;
        let topics: HashSet<_> = source.topics.iter().map(|topic| topic.id).collect();
        source.groups(self.now, |id, group, mut offsets| -> Result {
            count += 1;
            if let Some(group) = group {
                let bytes =
                    group.row.state.len() + group.members.iter().map(|it| it.state.len()).sum::<usize>();
                let members = GroupChange::ReplaceMembers { group: id.into(), members: group.members };
                let stored =
                    self.import.stores().change_groups(vec![GroupChange::PutGroup(group.row), members]);
                self.runtime.block_on(self.import.queue(bytes, stored))?;
            }
            offsets.retain(|row| topics.contains(&row.key.topic));
            for rows in offsets.chunks(ROWS_AT_ONCE) {
                let bytes = size_of_val(rows) + rows.iter().map(|row| row.metadata.len()).sum::<usize>();
                let stored = self.import.stores().commit_offsets(id, rows.to_vec());
                self.runtime.block_on(self.import.queue(bytes, stored))?;
            }
            Ok(())
        })?;
        Ok(count)
    }

    /// Copies the state of share groups in their partitions, and the positions of schedules.
    pub(super) fn copy_shares(&mut self) -> Result {
        let source = self.source;
        let topics: HashSet<_> = source.topics.iter().map(|topic| topic.id).collect();
        source.shares(|_, mut rows| -> Result {
            rows.retain(|row| topics.contains(&row.key.partition.topic));
            rows.chunks(ROWS_AT_ONCE).try_for_each(|rows| {
                let bytes = size_of_val(rows) + rows.iter().map(|row| row.state.len()).sum::<usize>();
                self.change_queues(bytes, rows.iter().cloned().map(QueueChange::Reset).collect())
            })
        })
    }

    /// Copies the scheduled records and dead letters that wait. The store keeps the order of the changes.
    pub(super) fn copy_pending_records(&mut self) -> Result {
        let source = self.source;
        let mut count = 0;
        for route in source.routes()?.into_iter().map(|it| it.route) {
            let mut records = Vec::new();
            let mut bytes = 0;
            source.pending_records(&route, &mut |record| -> Result {
                count += usize::from(route.topic().is_some());
                bytes += record.batch.len();
                records.push(record);
                if records.len() < ROWS_AT_ONCE && bytes <= BYTES_AT_ONCE {
                    return Ok(());
                }
                let add = QueueChange::Add(route.to_row(), mem::take(&mut records));
                self.change_queues(mem::take(&mut bytes), vec![add])
            })?;
            if !records.is_empty() {
                self.change_queues(bytes, vec![QueueChange::Add(route.to_row(), records)])?;
            }
        }
        if count > 0 {
            say(&format!("scheduled records and dead letters that wait: {count}"));
        }
        Ok(())
    }

    fn change_queues(&mut self, bytes: usize, changes: Vec<QueueChange>) -> Result {
        let stored = self.import.stores().change_queues(changes);
        Ok(self.runtime.block_on(self.import.queue(bytes, stored))?)
    }

    /// Copies the rows of the schema registry. Removed rows are among them, because they keep ids from being used again.
    pub(super) fn copy_schemas(&self) -> Result {
        let mut changes = Vec::new();
        let mut bytes = 0;
        let mut seen = 0;
        let mut schemas = 0;
        let mut store = |changes: Vec<SchemaChange>| -> Result {
            let count = changes.len() as u64;
            if !self.runtime.block_on(self.import.stores().change_schemas(seen, changes))? {
                return Err("another program has changed the cluster's schemas".into());
            }
            seen += count;
            Ok(())
        };
        self.source.schema_rows(|SchemaRow { key, head, .. }| -> Result {
            let body = self.source.schema_body(&key)?;
            schemas += usize::from(body.is_some());
            bytes += head.iter().chain(&body).map(String::len).sum::<usize>();
            changes.push(SchemaChange { key, head, body });
            if changes.len() < ROWS_AT_ONCE && bytes <= BYTES_AT_ONCE {
                return Ok(());
            }
            bytes = 0;
            store(mem::take(&mut changes))
        })?;
        store(changes)?;
        if schemas > 0 {
            say(&format!("schema registry: {}", counted(schemas, "schema")));
        }
        Ok(())
    }

    pub(super) fn copy_settings_and_security(&self) -> Result {
        let stores = self.import.stores();
        let mut settings = self.source.settings.clone();
        // They applied to all partitions. Otherwise, a partition's retention would depend on its leader.
        if let Some(own) = settings.remove(&SettingsOwner::ThisBroker) {
            let names = Vec::from_iter(own.keys().map(String::as_str)).join(", ");
            say(&format!("note: these settings of the broker now apply to all brokers: {names}"));
            settings.entry(SettingsOwner::AllBrokers).or_default().extend(own);
        }
        for (owner, settings) in settings {
            self.runtime.block_on(stores.replace_settings(owner, settings, u64::MAX))?;
        }
        let unlimited = || [("log.retention.ms".into(), "-1".into())].into();
        self.runtime
            .block_on(stores.store_configured(self.source.configured.clone().unwrap_or_else(unlimited)))?;
        if let Some(mark) = self.source.access.clone() {
            let if_marked = mark.when_copied();
            self.runtime.block_on(stores.mark_access(mark, if_marked))?;
        }
        let SecurityRows { users, acls, quotas } = self.source.security.clone();
        let mut changes = (users.into_iter().map(SecurityChange::SetUser))
            .chain(acls.into_iter().map(SecurityChange::AddAcl))
            .chain(quotas.into_iter().map(SecurityChange::SetQuota))
            .peekable();
        while changes.peek().is_some() {
            self.runtime.block_on(stores.change_security(changes.by_ref().take(ROWS_AT_ONCE).collect()))?;
        }
        Ok(())
    }
}
