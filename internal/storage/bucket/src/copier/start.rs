//! Keeps the bucket's knowledge of `durability = "bucket"` true.
//!
//! A takeover trusts the newest copy of the database: if that says [`BucketWait::On`], no later change was acknowledged or read.
//! So a broker serves only when the bucket has its present setting. With the setting, the bucket then also has all that a crash has left.

use std::time::Duration;

use ottla_budget::block_thread_on;
use ottla_storage_local::{BucketWait, LocalStorage, capture::CaptureError};

use super::{Copier, CopyOptions};
use crate::bucket::BucketError;

const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// A start that has stored its setting.
pub(crate) struct Start(BucketWait);

impl Start {
    /// Call it before the first cut.
    pub(crate) fn begin(
        storage: &LocalStorage,
        options: &CopyOptions,
        had_bucket: bool,
    ) -> Result<Self, CaptureError> {
        let before = storage.capture().bucket_wait()?;
        let wait = match before {
            _ if options.is_awaited => BucketWait::On,
            BucketWait::On | BucketWait::Ending if had_bucket => BucketWait::Ending,
            _ => BucketWait::Off,
        };
        if wait != before {
            storage.capture().set_bucket_wait(wait)?;
        }
        Ok(Self(wait))
    }

    /// Waits until the broker may serve, or until the bucket's handle is cancelled. `report` gets each failure, and `None` for an upload.
    pub(crate) fn finish(self, copier: &Copier, report: &dyn Fn(Option<&str>)) -> Result<(), BucketError> {
        let shared = &copier.shared;
        if self.0 == BucketWait::Off {
            return Ok(());
        }
        report(None);
        loop {
            match block_thread_on(shared.add_waiter(true)) {
                Ok(Ok(())) => break,
                Ok(Err(failure)) => report(Some(&failure.0)),
                Err(_) => return Err(BucketError::Unavailable("the backup has stopped".into())),
            }
            shared.bucket.pause(RETRY_PAUSE)?;
        }
        if self.0 == BucketWait::Ending {
            // After a failure, the next start only waits again.
            let _ = shared.capture.set_bucket_wait(BucketWait::Off);
        }
        Ok(())
    }
}
