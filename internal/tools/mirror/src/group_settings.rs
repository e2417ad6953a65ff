//! Copies the settings that Kafka 4 keeps for single groups. A setting that cannot be copied stops no switch.

use ottla_cli_base::failure::{Exit, Failure, Result};
use ottla_client::{
    Error, ErrorKind,
    admin::{ConfigDescription, ConfigEntry, ConfigResource, ConfigSource},
};

use crate::{
    mirror::{Mirror, OBJECTS_PER_REQUEST, in_source, in_target},
    settings,
};

/// Fails only if the target cannot be reached.
pub async fn copy(mirror: &Mirror, groups: &[&str]) -> Result {
    let mut refusal = None;
    for groups in groups.chunks(OBJECTS_PER_REQUEST) {
        let resources = Vec::from_iter(groups.iter().copied().map(ConfigResource::group));
        let described = mirror.source.admin().describe_configs(resources).await.unwrap_or_else(|error| {
            refusal = refusal.take().or(of_source(error));
            Vec::new()
        });
        for (group, described) in described {
            refusal = refusal.or(match described {
                Ok(described) => match copy_one(mirror, group, &described).await.map_err(in_target) {
                    Err(failure) if failure.exit == Exit::Unreachable => return Err(failure),
                    copied => copied.err(),
                },
                Err(error) => of_source(error),
            });
        }
    }
    if let Some(failure) = refusal {
        mirror.notes.warn(format!("settings of groups may be missing in the target ({})", failure.message));
    }
    Ok(())
}

/// `None` if the source is too old to have such settings.
fn of_source(error: Error) -> Option<Failure> {
    let is_old =
        error.kind() == ErrorKind::UnsupportedVersion || error.code_name() == Some("INVALID_REQUEST");
    (!is_old).then(|| in_source(error))
}

/// The group may have moved earlier, so its own settings in the target stay.
async fn copy_one(mirror: &Mirror, group: ConfigResource, wanted: &ConfigDescription) -> Result<(), Error> {
    let is_own = |it: &ConfigEntry| it.source == ConfigSource::DynamicGroupConfig;
    if !wanted.entries.iter().any(is_own) {
        return Ok(());
    }
    for (group, current) in mirror.target.admin().describe_configs([group]).await? {
        let current = current?;
        let missing =
            wanted.entries.iter().filter(|it| is_own(it) && !current.get(&it.name).is_some_and(is_own));
        let changes = missing.map(|it| (&*it.name, it.value.as_deref())).collect();
        settings::apply(mirror, &group, changes).await?;
    }
    Ok(())
}
