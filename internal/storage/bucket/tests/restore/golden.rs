//! Restores the buckets in `tests/golden`, which earlier versions of the format have written. A change of the format needs another one:
//! `OTTLA_GOLDEN=tests/golden/v2 cargo test -p ottla-storage-bucket restore::golden -- --ignored`

use std::{env, fs, path::Path};

use ottla_storage_bucket::cuts::{Target, all_cuts};
use ottla_testing_internal::SimBucket;

use super::{
    check_both_ways, problems,
    scene::{fill, machine},
};

#[test]
fn each_stored_format_restores_the_same_moments_as_the_present_one() {
    let expected = fill(&machine(1).open());
    for version in fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden")).unwrap() {
        let (old, root) = (machine(1), version.unwrap().path());
        load(&old.sim, &root, &root);
        assert_eq!(problems(&old), [""; 0]);
        for (cut, (_, seen)) in all_cuts(&old.bucket()).unwrap().iter().rev().zip(expected.iter().rev()) {
            check_both_ways(&old, Target::Cut(cut.id), seen);
        }
    }
}

#[test]
#[ignore = "writes a fixture"]
fn write_fixture() {
    let (Some(root), machine) = (env::var_os("OTTLA_GOLDEN"), machine(1)) else { return };
    fill(&machine.open());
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
