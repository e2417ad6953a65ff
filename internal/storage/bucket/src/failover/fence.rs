//! Refuses a store or a mount on which claims cannot keep two machines apart.
//!
//! Only one of several racing writers may create a claim, and the next read on any other machine must find it.

use std::{fs, path::Path};

use bytes::Bytes;
use ottla_storage::{Creation, Random, bucket_folder};

use crate::{
    bucket::{Bucket, BucketError},
    claims::{CLAIMS, ClaimError},
};

const RACES: usize = 3;
const RACERS: usize = 4;
/// Besides FUSE, these file systems keep names and listings in a cache that no option is known to turn off.
const CACHING_TYPES: [&str; 6] = ["9p", "afs", "cifs", "smb3", "vboxsf", "virtiofs"];

/// Lets several writers create the same object. A store can refuse a second write, and still accept two that overlap.
/// A cache in front of the store may also keep answering that the object is missing.
pub(super) fn check_store(bucket: &Bucket, random: &dyn Random) -> Result<(), ClaimError> {
    // File systems create a name only once, and a write could go below an empty mount point.
    if bucket_folder(bucket.url()).is_some() {
        return Ok(());
    }
    let keys = Vec::from_iter((0..RACES).map(|_| test_key(random)));
    let outcome = keys.iter().try_for_each(|key| race(bucket, key));
    // A store that fails would only make the deletion wait.
    if !matches!(outcome, Err(ClaimError::Bucket(_))) {
        bucket.discard(&keys);
    }
    outcome
}

/// Accepts a folder that is not mounted yet. So call this again before a claim.
pub(super) fn check_mount(bucket: &Bucket) -> Result<(), ClaimError> {
    let folder = bucket_folder(bucket.url()).and_then(|folder| folder.join(CLAIMS).canonicalize().ok());
    let fault = folder.and_then(|folder| {
        mount_fault(&String::from_utf8_lossy(&fs::read("/proc/self/mounts").ok()?), &folder)
    });
    fault.map_or(Ok(()), |why| Err(ClaimError::NoFence { url: bucket.url().into(), why }))
}

/// Stores a new object. Stores such as MinIO refuse a conditional write without touching their disks, so that proves nothing.
pub(super) fn prove_write(bucket: &Bucket, random: &dyn Random) -> Result<(), BucketError> {
    let key = test_key(random);
    bucket.write(&key, Bytes::new())?;
    bucket.discard(&[key]);
    Ok(())
}

fn test_key(random: &dyn Random) -> String {
    format!("test/fence-{:016x}", random.next_u64())
}

fn race(bucket: &Bucket, key: &str) -> Result<(), ClaimError> {
    let refusal = |why: &str| Err(ClaimError::NoFence { url: bucket.url().into(), why: why.into() });
    bucket.exists(key)?;
    let racers = Vec::from_iter((0..RACERS).map(|racer| bucket.start_create(key, racer.to_string().into())));
    let outcomes = Vec::from_iter(racers.into_iter().map(|racer| racer.wait()));
    let count = |wanted: Creation| outcomes.iter().flatten().filter(|it| **it == wanted).count();
    if count(Creation::Stored) > 1 || count(Creation::Unsupported) > 0 {
        return refusal(
            "the store lets several writers create the same object. Use a store with atomic conditional writes. \
             Some have them only in a bucket without versioning",
        );
    }
    // Stores that limit the writes to one key may answer the losers with an error.
    outcomes.into_iter().reduce(Result::or).transpose()?;
    if !bucket.exists(key)? {
        return refusal(
            "a read does not find an object that was just stored. Connect to the store without a cache",
        );
    }
    Ok(())
}

/// Why the mount of this folder can hide another machine's files. `mounts` has the format of `fstab`.
fn mount_fault(mounts: &str, folder: &Path) -> Option<String> {
    let of_parents = mounts.lines().filter_map(|line| {
        let [_, point, kind, options, ..] = Vec::from_iter(line.split(' '))[..] else { return None };
        let point = point.replace(r"\040", " ");
        folder.starts_with(&point).then_some((point.len(), kind, options))
    });
    // Of several mounts on one directory, this takes the last.
    let (_, kind, options) = of_parents.max_by_key(|(depth, ..)| *depth)?;
    let has = |wanted: &str| options.split(',').any(|option| option == wanted);
    if matches!(kind, "nfs" | "nfs4") {
        let is_uncached = (has("lookupcache=pos") || has("lookupcache=none")) && !has("nocto");
        let why = "its NFS mount caches missing names. Mount it with lookupcache=positive, and without nocto";
        return (!is_uncached).then(|| why.into());
    }
    (kind == "fuse" || kind.starts_with("fuse.") || CACHING_TYPES.contains(&kind)).then(|| {
        format!("its file system, {kind}, can hide the files of another machine. Use an object store, or NFS with lookupcache=positive")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_mount_that_caches_no_missing_names_is_accepted() {
        for (kind_and_options, is_accepted) in [
            ("ext4 rw", true),
            ("nfs4 rw,vers=4.2", false),
            ("nfs4 rw,lookupcache=pos", true),
            ("nfs rw,lookupcache=none", true),
            ("nfs rw,nocto,lookupcache=none", false),
            ("fuse rw", false),
            ("fuse.sshfs rw", false),
            ("cifs rw", false),
        ] {
            let mounts = format!(
                "a / ext4 rw 0 0\nb /my\\040share autofs rw 0 0\nc /my\\040share {kind_and_options} 0 0\nd /my fuse rw 0 0\n"
            );
            let fault = mount_fault(&mounts, Path::new("/my share/claims"));
            assert_eq!(fault.is_none(), is_accepted, "{kind_and_options}");
        }
    }
}
