//! Chooses the data directory.
//!
//! A setting comes first, then a directory that already has Ottla's data, and then the volume that the user has mounted.

use std::{
    fs,
    path::{Path, PathBuf},
};

use ottla_engine::diagnostics::suggested_commands::quoted;
use ottla_storage_local::STATE_FILE;
use ottla_storage_tools::offline::IMPORT_FOLDER;

use crate::{
    container::Container,
    findings::Findings,
    settings::{Settings, is_in_cluster},
    write_access,
};

/// The image's own volume.
const DEFAULT: &str = "/var/lib/kafka/data";
/// The place for data that needs no volume, if [`DEFAULT`] is not writable.
const FALLBACK: &str = "/tmp/kafka-logs";
/// Ottla's files are directly in these directories.
const KAFKA_DIRS: [&str; 3] = ["/tmp/kraft-combined-logs", FALLBACK, DEFAULT];
/// The volumes of other images. They can hold other files too, so Ottla's are in [`FOLDER`].
const OTHER_VOLUMES: [&str; 8] = [
    "/bitnami/kafka/data",
    "/bitnami/kafka",
    "/bitnami",
    "/kafka/data",
    "/kafka",
    "/var/lib/redpanda/data",
    "/var/lib/redpanda",
    "/var/lib/kafka",
];
const FOLDER: &str = "ottla";
/// Each of Kafka's log directories has this file.
const META: &str = "meta.properties";

pub struct Data {
    pub dir: PathBuf,
    pub is_new: bool,
}

pub fn choose(container: &Container, settings: &Settings, findings: &mut Findings) -> Data {
    let mut search = Search { container, findings };
    let named = match container.variable("OTTLA_SET_DATA") {
        Some(dir) => vec![dir],
        None => {
            settings.list(if settings.get("log.dirs").is_some() { "log.dirs" } else { "log.dir" }).collect()
        }
    };
    let is_in_cluster = is_in_cluster(container, settings);
    let dir =
        search.named(&named).or_else(|| search.used().next()).unwrap_or_else(|| search.unused(is_in_cluster));
    let is_new = !search.has_data(&dir);
    // The broker itself reports a directory that the user has named.
    if named.is_empty() && !container.can_write(&dir) {
        let contents = if is_new { "may have" } else { "has" };
        search.findings.refuse(format!(
            "{} {contents} Ottla's data, but {}",
            dir.display(),
            search.cannot_write(&dir)
        ));
    }
    search.report_other_places(&dir);
    Data { dir, is_new }
}

struct Search<'a> {
    container: &'a Container,
    findings: &'a mut Findings,
}

impl Search<'_> {
    /// The first of the directories that a setting names.
    fn named(&mut self, dirs: &[&str]) -> Option<PathBuf> {
        let first = Path::new(dirs.first()?);
        if let Some(used) = self.used_in(first) {
            return Some(used);
        }
        self.refuse_foreign_files(dirs.iter().map(PathBuf::from).collect(), first);
        // Other images run as root, and can create any directory. Without a volume, its name does not matter.
        let is_replaceable =
            self.container.volume_of(first).is_none() && self.container.variable("OTTLA_SET_DATA").is_none();
        if is_replaceable
            && !self.container.can_write(first)
            && !self.container.may_have(first.join(STATE_FILE))
        {
            self.findings.warn(format!(
                "{} is neither writable nor a volume, so the data goes elsewhere",
                first.display()
            ));
            return None;
        }
        Some(first.into())
    }

    /// The known directories that have Ottla's data, beginning with Kafka's usual ones.
    fn used(&self) -> impl Iterator<Item = PathBuf> {
        KAFKA_DIRS.into_iter().chain(OTHER_VOLUMES).filter_map(|dir| self.used_in(Path::new(dir)))
    }

    fn used_in(&self, dir: &Path) -> Option<PathBuf> {
        [dir.into(), dir.join(FOLDER)].into_iter().find(|dir| self.has_data(dir))
    }

    fn has_data(&self, dir: &Path) -> bool {
        [STATE_FILE, "wal"].iter().any(|name| self.container.has(dir.join(name)))
    }

    /// The directory for new data.
    fn unused(&mut self, is_in_cluster: bool) -> PathBuf {
        let volume = self.mounted_volume().unwrap_or(DEFAULT);
        let dir = if KAFKA_DIRS.contains(&volume) { volume.into() } else { Path::new(volume).join(FOLDER) };
        let has_foreign_files =
            self.refuse_foreign_files(self.dirs_in(Path::new(volume), 2), Path::new(volume));
        if self.container.can_write(&dir) || self.container.may_have(dir.join(STATE_FILE)) {
            return dir;
        }
        // Docker creates a missing directory of the host as root.
        if !has_foreign_files {
            let reason = format!("{volume} is mounted, but {}", self.cannot_write(&dir));
            match self.mounted_volume().is_some() && !is_in_cluster {
                true => self.findings.refuse(reason),
                false => self.findings.refuse_if_strict(reason),
            }
        }
        [DEFAULT, FALLBACK].into_iter().find(|it| self.container.can_write(it)).map_or(dir, PathBuf::from)
    }

    fn mounted_volume(&self) -> Option<&'static str> {
        let mut all = KAFKA_DIRS.into_iter().chain(OTHER_VOLUMES);
        all.find(|dir| self.container.volume_of(dir) == Some(Path::new(dir)))
    }

    /// A directory, and those up to `depth` levels below it. The search does not enter Kafka's directories.
    fn dirs_in(&self, dir: &Path, depth: usize) -> Vec<PathBuf> {
        let mut all = vec![dir.to_owned()];
        if depth > 0 && !self.has_kafkas_files(dir) {
            let entries = fs::read_dir(self.container.locate(dir)).into_iter().flatten().flatten();
            let folders = entries.filter(|entry| entry.file_type().is_ok_and(|it| it.is_dir()));
            all.extend(folders.flat_map(|entry| self.dirs_in(&dir.join(entry.file_name()), depth - 1)));
        }
        all
    }

    fn has_kafkas_files(&self, dir: &Path) -> bool {
        self.container.has(dir.join(META))
    }

    /// An empty broker beside another broker's records would look like a loss of data. Returns whether there are any.
    fn refuse_foreign_files(&mut self, dirs: Vec<PathBuf>, parent: &Path) -> bool {
        for dir in dirs.iter().filter(|dir| !dir.ends_with("lost+found") && *dir != parent) {
            if self.container.locate(dir.join(META)).try_exists().is_err() {
                self.findings.refuse_if_strict(format!(
                    "the broker's user cannot open {}, which may have Kafka's records: run `chmod a+rx` on it",
                    dir.display()
                ));
            }
        }
        let sources =
            Vec::from_iter(dirs.iter().filter(|dir| self.has_kafkas_files(dir)).map(|dir| word(dir)))
                .join(" ");
        let reason = if !sources.is_empty() {
            import_advice(&sources, &parent.join(FOLDER))
        } else if let Some(dir) = dirs.iter().find(|dir| self.container.has(dir.join("redpanda/controller")))
        {
            format!(
                "{} has Redpanda's files, which Ottla cannot read. Nothing was changed. Take a new volume; `ottla mirror` copies the \
                 records from a running Redpanda",
                dir.display()
            )
        } else {
            return false;
        };
        self.findings.refuse(reason);
        true
    }

    fn report_other_places(&mut self, dir: &Path) {
        let shown = dir.display();
        for other in Vec::from_iter(self.used().filter(|other| other != dir)) {
            let other = other.display();
            self.findings.warn(format!("the broker uses {shown}, but {other} has Ottla's data too. To use that, set OTTLA_SET_DATA={other}"));
        }
        if let Some(volume) = self.mounted_volume().filter(|_| self.container.volume_of(dir).is_none()) {
            let target = Path::new(volume).join(FOLDER);
            let advice = match self.container.can_write(&target) {
                true => format!(
                    "To move it, stop the clients, and run `ottla storage backup {0} --data {1}` in the container. Then set OTTLA_SET_DATA={0}",
                    word(&target),
                    word(dir)
                ),
                false => format!("You cannot move it yet, because {}", self.cannot_write(&target)),
            };
            self.findings.warn(format!(
                "the data is in {shown}, not in the volume at {volume}, and is lost when the container is removed. {advice}"
            ));
        }
    }

    fn cannot_write(&self, dir: &Path) -> String {
        write_access::cause_and_cure(&self.container.locate(dir))
    }
}

/// The data gets its name last, so that no broker starts from a failed import. `--volumes-from` also finds an anonymous volume.
fn import_advice(sources: &str, target: &Path) -> String {
    let unfinished = word(&target.with_file_name(IMPORT_FOLDER));
    let script = format!(
        "ottla storage import {sources} --data {unfinished} && chown -R {} {unfinished} && mv -T {unfinished} {}",
        write_access::user_and_group(),
        word(target)
    );
    format!(
        "{sources} has Apache Kafka's files, which Ottla cannot use directly. Nothing was changed. To import them, run:\n    \
         docker run --pull never --rm --user root --volumes-from CONTAINER localhost/ottla-kafka sh -c {}\n  \
         CONTAINER is this container's name in `docker ps -a`. To begin without these records, mount a new volume",
        quoted(&script)
    )
}

/// A path as a word for the shell.
fn word(path: &Path) -> String {
    quoted(&path.to_string_lossy())
}
