//! `kafka-consumer-groups --delete` and `--delete-offsets`.

use std::{collections::BTreeMap, slice};

use ottla_cli::group::{Selection, is_missing, portions, selected};
use ottla_cli_shared::failure::Exit;
use ottla_client::Admin;

use super::print_error;
use crate::{
    error::{Exception, Result},
    output::{
        Width::{AtLeast, Fixed},
        cells, or_dash, say, table,
    },
};

pub async fn groups(admin: &Admin, ids: Vec<&str>) -> Result {
    let mut deleted = Vec::new();
    let mut failed = Vec::new();
    for (id, result) in portions::ask(ids, |ids| admin.delete_groups(ids)).await? {
        match result {
            Ok(()) => deleted.push(format!("'{id}'")),
            Err(error) => failed.push((id, Exception::from(error))),
        }
    }
    if failed.is_empty() {
        return say!("Deletion of requested consumer groups ({}) was successful.", deleted.join(", "));
    }
    print_error("Deletion of some consumer groups failed:")?;
    for (id, exception) in failed {
        say!("* Group '{id}' could not be deleted due to: {exception}")?;
    }
    if !deleted.is_empty() {
        say!()?;
        say!("These consumer groups were deleted successfully: {}", deleted.join(", "))?;
    }
    Ok(())
}

pub async fn offsets(admin: &Admin, id: &str, topics: &[Selection]) -> Result {
    let mut partitions = Vec::new();
    let mut outcomes = BTreeMap::new();
    for selection in topics {
        match selected(admin, slice::from_ref(selection)).await {
            Ok(found) => partitions.extend(found),
            Err(failure) if failure.exit == Exit::Unreachable => return Err(failure.into()),
            Err(failure) => {
                _ = outcomes.insert((selection.topic.as_str().into(), None), Err(Exception::from(failure)))
            }
        }
    }
    let results = match admin.delete_group_offsets(id, partitions.clone()).await {
        Ok(results) => {
            match results.iter().all(|(.., it)| it.is_ok()) {
                true => say!("Request succeeded for deleting offsets from group {id}.")?,
                false => print_error("Encountered some partition-level error, see the follow-up details.")?,
            }
            results
        }
        Err(error) if is_missing(&error) => {
            print_error("The group id does not exist.")?;
            partitions.into_iter().map(|(topic, number)| (topic, number, Err(error.clone()))).collect()
        }
        Err(error) => return Err(error.into()),
    };
    outcomes.extend(
        results.into_iter().map(|(topic, number, it)| ((topic, Some(number)), it.map_err(Exception::from))),
    );
    let rows = outcomes.into_iter().map(|((topic, number), outcome)| {
        cells![
            topic,
            or_dash(number),
            outcome.map_or_else(|it| format!("Error: {it}"), |()| "Successful".into())
        ]
    });
    say!()?;
    table(&[("TOPIC", AtLeast(15)), ("PARTITION", Fixed(10)), ("STATUS", Fixed(15))], &Vec::from_iter(rows))
}
