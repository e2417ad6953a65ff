//! Simulates the contents of a disk after a power failure.
//!
//! The model is harsher than any real file system. Writes that no completed sync covers may be missing or
//! torn at sector boundaries, in any combination. Unsynced changes of directories may also be missing. An
//! operation that was running when the power failed may be partly done.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    path::{Path, PathBuf},
};

use ottla_storage::{Random, SeededRandom};

use crate::sim_disk::{Data, Image, Inode, Op};

/// The unit in which a write can be torn.
const SECTOR: usize = 512;

/// The recorded operations on a disk, and its durable contents before them.
#[derive(Clone, Debug)]
pub struct Recording {
    base: Image,
    ops: Vec<Op>,
    /// The file or directory of each operation, by its name at that time. Empty if there is none.
    paths: Vec<PathBuf>,
}

/// Selects operations to treat as if the program under test had forgotten to make them durable: a selected
/// sync has no effect, and a selected durable write is a normal write.
pub type Forgets<'a> = &'a (dyn Fn(&Op, &Path) -> bool + Sync);

/// Selects no operation.
pub const NOTHING: Forgets<'static> = &|_, _| false;

impl Recording {
    /// A record of these operations on a disk with the contents `base`.
    pub fn new(base: Image, ops: Vec<Op>) -> Self {
        let mut names: HashMap<Inode, PathBuf> =
            base.names.iter().filter_map(|(path, inode)| Some(((*inode)?, path.clone()))).collect();
        let mut paths = Vec::with_capacity(ops.len());
        for op in &ops {
            let path = match op {
                Op::Write { inode, .. } | Op::SetLen { inode, .. } | Op::Sync { inode } => {
                    names.get(inode).cloned().unwrap_or_default()
                }
                Op::Create { path, inode } => {
                    names.insert(*inode, path.clone());
                    path.clone()
                }
                Op::Rename(from, to) => {
                    for path in names.values_mut() {
                        if let Ok(rest) = path.strip_prefix(from) {
                            *path = if rest.as_os_str().is_empty() { to.clone() } else { to.join(rest) };
                        }
                    }
                    from.clone()
                }
                Op::CreateDir(path) | Op::Remove(path) | Op::RemoveDir(path) | Op::SyncDir(path) => {
                    path.clone()
                }
                Op::SyncFs | Op::Mark(_) => PathBuf::new(),
            };
            paths.push(path);
        }
        Self { base, ops, paths }
    }

    /// The contents of the disk before the first operation.
    pub fn base(&self) -> &Image {
        &self.base
    }

    /// The operations in order.
    pub fn ops(&self) -> &[Op] {
        &self.ops
    }

    /// The operations, each with its file or directory.
    pub fn iter(&self) -> impl Iterator<Item = (&Op, &Path)> {
        self.ops.iter().zip(self.paths.iter().map(PathBuf::as_path))
    }
}

/// A record of operations that ends with a power failure.
#[derive(Debug)]
pub struct PowerCut<'a> {
    base: &'a Image,
    ops: &'a [Op],
    durable: Vec<bool>,
}

impl<'a> PowerCut<'a> {
    /// Simulates a power failure during the operation with the index `at`.
    pub fn new(record: &'a Recording, at: usize, forgets: Forgets<'_>) -> Self {
        let ops = &record.ops[..(at + 1).min(record.ops.len())];
        let completed = &ops[..ops.len().saturating_sub(1)];
        let mut durable = vec![false; ops.len()];
        let (mut synced_files, mut synced_dirs): (HashSet<Inode>, HashSet<&Path>) = Default::default();
        let mut all = false;
        for (index, op) in completed.iter().enumerate().rev() {
            let forgotten = forgets(op, &record.paths[index]);
            durable[index] = match op {
                Op::Sync { inode } if !forgotten => {
                    synced_files.insert(*inode);
                    true
                }
                Op::SyncDir(path) if !forgotten => {
                    synced_dirs.insert(path);
                    true
                }
                Op::SyncFs if !forgotten => {
                    all = true;
                    true
                }
                Op::Write { inode, durable, .. } => {
                    all || synced_files.contains(inode) || (*durable && !forgotten)
                }
                Op::SetLen { inode, .. } => all || synced_files.contains(inode),
                Op::Create { path, .. } | Op::CreateDir(path) | Op::Remove(path) | Op::RemoveDir(path) => {
                    all || path.parent().is_some_and(|dir| synced_dirs.contains(dir))
                }
                Op::Rename(from, _) => all || from.parent().is_some_and(|dir| synced_dirs.contains(dir)),
                Op::Sync { .. } | Op::SyncDir(_) | Op::SyncFs | Op::Mark(_) => true,
            };
        }
        Self { base: &record.base, ops, durable }
    }

    /// The marks set before the power failure.
    pub fn marks(&self) -> impl Iterator<Item = u64> + '_ {
        self.ops[..self.ops.len().saturating_sub(1)].iter().filter_map(|op| match op {
            Op::Mark(what) => Some(*what),
            _ => None,
        })
    }

    /// One possible image of the disk after the power failure. `seed` selects which.
    pub fn image(&self, root: &Path, seed: u64) -> Image {
        let random = SeededRandom::new(seed);
        let policy = random.next_u64() % 4;
        let mut image = self.base.clone();
        for (op, durable) in self.ops.iter().zip(&self.durable) {
            let whole = match policy {
                0 => false,
                1 => true,
                _ => random.next_u64().is_multiple_of(2),
            };
            match op {
                _ if *durable || whole => image.apply(op),
                Op::Write { inode, at, data, .. } if policy >= 2 => {
                    tear(&mut image, *inode, *at, data, &random);
                }
                // A file that was never synced may still have its name.
                Op::Create { inode, .. } => {
                    image.contents.entry(*inode).or_default();
                }
                _ => {}
            }
        }
        let names: HashSet<Inode> = image.names.values().flatten().copied().collect();
        image.contents.retain(|inode, _| names.contains(inode));
        drop_orphans(&mut image, root);
        image
    }
}

/// Applies some sectors of a write.
fn tear(image: &mut Image, inode: Inode, at: u64, data: &Data, random: &SeededRandom) {
    let Data::Bytes(bytes) = data else { return };
    // Either the first sectors, as a disk leaves them that writes in order, or any sectors.
    let front = random.next_u64().is_multiple_of(2);
    let kept = random.next_u64() as usize % (bytes.len() / SECTOR + 1);
    for (index, sector) in bytes.chunks(SECTOR).enumerate() {
        let keep = if front { index < kept } else { random.next_u64().is_multiple_of(2) };
        if keep {
            let at = at + (index * SECTOR) as u64;
            image.apply(&Op::Write { inode, at, data: Data::Bytes(sector.into()), durable: false });
        }
    }
}

/// Removes entries whose directory does not exist.
fn drop_orphans(image: &mut Image, root: &Path) {
    // The paths differ between the runs of a seed. A hash set would free them in another order, and so change later addresses.
    let dirs: BTreeSet<_> =
        image.names.iter().filter(|(_, node)| node.is_none()).map(|(path, _)| path.clone()).collect();
    let has_parents = |path: &Path| {
        path.ancestors().skip(1).take_while(|dir| dir.starts_with(root)).all(|dir| dirs.contains(dir))
    };
    image.names.retain(|path, _| path == root || has_parents(path));
}
