//! `ottla cluster repair --stranded`: lists the objects that no row names, asks, and frees them.

use std::{
    io::{self, Write},
    process::ExitCode,
    sync::Arc,
};

use ottla_server::exit::{DAMAGED, UNUSABLE};
use ottla_storage::SystemRandom;
use ottla_storage_cluster::{Stranded, StrandedError, objects::ObjectId};
use tokio::runtime::Builder;

use super::{Config, ServeError, import::say};
use crate::{fail, repair::confirm};

/// Asks first, unless `is_confirmed`. The exit codes are those of a repair.
pub(super) fn run(config: &Config, is_confirmed: bool) -> Result<ExitCode, ServeError> {
    let database = super::database(config, None)?;
    let bucket = super::bucket(config)?;
    let random = SystemRandom::open().map_err(ServeError::System)?;
    let has_bucket = bucket.is_some();
    let runtime = Builder::new_current_thread().enable_all().build().map_err(ServeError::System)?;
    let outcome = runtime.block_on(async {
        let objects = bucket.unwrap_or_else(|| Arc::new(database.blobs()));
        let stranded = Stranded::find(&database, objects, &random).await?;
        if stranded.objects().is_empty() {
            say("No object is stranded, so nothing was changed.");
            return Ok(ExitCode::SUCCESS);
        }
        let out = &mut io::stdout();
        let is_shown = show(stranded.objects(), out).is_ok();
        if !(is_confirmed || (is_shown && confirm(&"the bucket", out).unwrap_or(false))) {
            return Ok(ExitCode::from(DAMAGED));
        }
        stranded.free().await?;
        say("Freed the objects. The brokers delete them after cluster.deletion.delay.ms.");
        Ok(ExitCode::SUCCESS)
    });
    outcome.or_else(|error| match error {
        StrandedError::Unusable(error) => Err(if has_bucket { error } else { error.without_bucket() }.into()),
        StrandedError::Copy => Ok(fail(UNUSABLE, error)),
    })
}

fn show(objects: &[ObjectId], out: &mut impl Write) -> io::Result<()> {
    objects.iter().try_for_each(|object| writeln!(out, "{object}"))?;
    writeln!(
        out,
        "Stranded objects: {}. This database does not name them, and the repair frees them. A newer backup of the database \
         may need them.",
        objects.len()
    )
}
