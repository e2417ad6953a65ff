//! Restores the buckets in `tests/golden`, which earlier versions of the format have written. A change of the format needs another one:
//! `OTTLA_GOLDEN=tests/golden/v3 cargo test -p ottla-storage-bucket restore::golden -- --ignored`

use std::{env, fs, path::Path};

use ottla_storage_bucket::cuts::{Target, all_cuts, deleted_topics};
use ottla_testing_internal::SimBucket;

use super::{
    check_both_ways, problems,
    scene::{fill, machine},
};

#[test]
fn each_stored_format_restores_the_same_moments_as_the_present_one() {
    let expected = fill(&machine(1).open());
    for version in fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden")).unwrap() {
        let old = machine(1);
        let root = version.unwrap().path();
        load(&old.sim, &root, &root);
        assert_eq!(problems(&old), [""; 0]);
        let (first_run, linked): (Vec<_>, Vec<_>) =
            all_cuts(&old.bucket()).unwrap().into_iter().partition(|cut| cut.id.claim == 1);
        let linked = linked.iter().zip(expected.last());
        for (cut, (_, seen)) in first_run.iter().rev().zip(expected.iter().rev()).chain(linked) {
            check_both_ways(&old, Target::Cut(cut.id), seen);
        }
        let deleted = deleted_topics(&old.bucket()).unwrap();
        assert_eq!(deleted.len(), usize::from(!root.ends_with("v1")));
    }
}

#[test]
#[ignore = "writes a fixture"]
fn write_fixture() {
    let (Some(root), machine) = (env::var_os("OTTLA_GOLDEN"), machine(1)) else { return };
    fill(&machine.open());
    // A second run adds a link, and no base.
    machine.sim.stall(Some("state"));
    machine.try_open(None).unwrap().close();
    for key in machine.sim.keys() {
        let path = Path::new(&root).join(&key);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, machine.sim.object(&key).unwrap()).unwrap();
    }
}

fn load(bucket: &SimBucket, root: &Path, path: &Path) {
    if path.is_dir() {
        return fs::read_dir(path).unwrap().for_each(|entry| load(bucket, root, &entry.unwrap().path()));
    }
    bucket.replace_object(
        path.strip_prefix(root).unwrap().to_str().unwrap(),
        Some(fs::read(path).unwrap().into()),
    );
}
