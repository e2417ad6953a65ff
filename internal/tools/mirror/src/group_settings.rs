//! Copies the settings that Kafka 4 keeps for single groups.

use std::collections::BTreeMap;

use ottla_cli_shared::failure::{Exit, Failure, Result};
use ottla_client::{
    Error, ErrorKind,
    admin::{ConfigDescription, ConfigResource, ConfigSource},
};

use crate::{
    mirror::{Mirror, OBJECTS_PER_REQUEST, in_source, in_target},
    settings,
};

const DEAD_LETTERS_TOPIC: &str = "errors.deadletterqueue.topic.name";

pub type OwnSettings = BTreeMap<String, String>;

/// The settings that each group had in the source when they were last copied.
#[derive(Default, Hash)]
pub struct CopiedSettings(BTreeMap<String, OwnSettings>);

impl CopiedSettings {
    /// Copies the changes since the last call. `groups` must be sorted. Fails only if the target cannot be reached.
    pub async fn follow(&mut self, mirror: &Mirror, groups: &[&str]) -> Result {
        if let Some(refusal) = self.copy(mirror, groups).await? {
            mirror.notes.warn(refusal.message);
        }
        Ok(())
    }

    /// Returns the first refusal. It does not affect the other groups.
    async fn copy(&mut self, mirror: &Mirror, groups: &[&str]) -> Result<Option<Failure>> {
        self.0.retain(|group, _| groups.binary_search(&&**group).is_ok());
        let mut refusal = None;
        for groups in groups.chunks(OBJECTS_PER_REQUEST) {
            let resources = Vec::from_iter(groups.iter().copied().map(ConfigResource::group));
            let described = mirror.source.admin().describe_configs(resources).await.unwrap_or_else(|error| {
                refusal = refusal.take().or(of_source(error));
                Vec::new()
            });
            for (group, (_, described)) in groups.iter().zip(described) {
                refusal = refusal.or(match described {
                    Ok(described) => match self.copy_one(mirror, group, described).await.map_err(in_target) {
                        Err(failure) if failure.exit == Exit::Unreachable => return Err(failure),
                        Err(failure) => Some(failure),
                        Ok(refusal) => refusal.map(|it| in_target(it).within(&format!("group {group}"))),
                    },
                    Err(error) => of_source(error),
                });
            }
        }
        Ok(refusal.map(|it| it.within("settings of groups may be missing in the target")))
    }

    /// The group may have moved earlier, so its own settings in the target stay, unless this mirror has copied them.
    /// Returns the refusal of a single setting.
    async fn copy_one(
        &mut self,
        mirror: &Mirror,
        group: &str,
        described: ConfigDescription,
    ) -> Result<Option<Error>, Error> {
        let mut wanted = own_settings(described);
        if let Some(topic) = wanted.get_mut(DEAD_LETTERS_TOPIC).filter(|it| !it.is_empty())
            && let Some(copy) = mirror.selection.target_of(topic)
        {
            *topic = copy;
        }
        let earlier = self.0.entry(group.into()).or_default();
        if wanted == *earlier {
            return Ok(None);
        }
        let mut refusal = None;
        for (resource, current) in
            mirror.target.admin().describe_configs([ConfigResource::group(group)]).await?
        {
            let current = own_settings(current?);
            let mut changes = Vec::new();
            let names = wanted.keys().chain(earlier.keys().filter(|it| !wanted.contains_key(*it)));
            for name in names.filter(|it| current.get(*it) != wanted.get(*it)) {
                if current.get(name).is_none_or(|value| earlier.get(name) == Some(value)) {
                    changes.push((&**name, wanted.get(name).map(String::as_str)));
                } else if name.starts_with("share.") || name.starts_with("errors.") {
                    // The source may have changed while no mirror ran.
                    mirror.notes.warn(format!("group {group} keeps another value of {name} in the target"));
                }
            }
            refusal = settings::apply_accepted(mirror, &resource, changes).await?;
        }
        *earlier = wanted;
        Ok(refusal)
    }
}

/// Copies the settings of groups that move. Without them, a share group could drop its failed jobs.
pub async fn switch(mirror: &Mirror, groups: &[&str]) -> Result {
    let Some(refusal) = CopiedSettings::default().copy(mirror, groups).await? else { return Ok(()) };
    if !mirror.consent.accept_missing_settings {
        return Err(refusal
            .hint("Remove the cause, or switch without these settings: add --accept-missing-settings."));
    }
    mirror.notes.warn(refusal.message);
    Ok(())
}

/// `None` if the source is too old to have such settings.
fn of_source(error: Error) -> Option<Failure> {
    let is_old =
        error.kind() == ErrorKind::UnsupportedVersion || error.code_name() == Some("INVALID_REQUEST");
    (!is_old).then(|| in_source(error))
}

pub fn own_settings(described: ConfigDescription) -> OwnSettings {
    let own = described.entries.into_iter().filter(|it| it.source == ConfigSource::DynamicGroupConfig);
    own.filter_map(|it| Some((it.name, it.value?))).collect()
}
