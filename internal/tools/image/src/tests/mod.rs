//! Starts in a directory that stands for the container's root. `packaging/image/tests` has those that need a real container.

mod data;
mod peers;
mod redpanda_file;
mod security;
mod settings;

use std::fs;

use tempfile::TempDir;

use crate::{Container, Entry, Findings, Start, prepare, server_file};

struct Setup {
    root: TempDir,
    variables: Vec<(String, String)>,
}

impl Setup {
    /// Each variable has the form `NAME=VALUE`.
    fn new(variables: &[&str]) -> Self {
        let setup = Self { root: TempDir::new().unwrap(), variables: Vec::new() };
        let anonymous = format!("1 0 8:1 /volumes/{}/_data /var/lib/kafka/data rw\n", "a".repeat(64));
        setup
            .file("/proc/self/mountinfo", anonymous)
            .with(&["OTTLA_IMAGE=inside-ottla-kafka"])
            .with(variables)
    }

    fn with(mut self, variables: &[&str]) -> Self {
        let pairs = variables.iter().map(|it| it.split_once('=').unwrap());
        self.variables.extend(pairs.map(|(name, value)| (name.into(), value.into())));
        self
    }

    fn file(self, path: &str, content: impl AsRef<[u8]>) -> Self {
        let path = self.container().locate(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
        self
    }

    fn mount(self, path: &str) -> Self {
        let table = self.container().read("/proc/self/mountinfo").unwrap();
        self.file("/proc/self/mountinfo", format!("{table}2 0 8:1 /volumes/mine/_data {path} rw\n"))
    }

    fn container(&self) -> Container {
        Container::new(self.root.path().into(), self.variables.iter().cloned().collect())
    }

    #[track_caller]
    fn start(&self, entry: Entry<'_>) -> Started {
        let container = self.container();
        let mut findings = Findings::default();
        let start = prepare(&container, entry, &mut findings);
        assert_eq!(findings.refusals, [""; 0]);
        let start = start.unwrap();
        let data = format!("/{}", start.config.data.strip_prefix(self.root.path()).unwrap().display());
        let file = container.read(server_file::path(&container)).unwrap();
        Started { start, data, file, warnings: findings.warnings.join("\n") }
    }

    #[track_caller]
    fn launch(&self) -> Started {
        self.start(Entry::Launch)
    }

    /// Checks that there is one refusal with each of these texts, and no other.
    #[track_caller]
    fn refuses(&self, entry: Entry<'_>, expected: &[&str]) {
        let mut findings = Findings::default();
        assert!(prepare(&self.container(), entry, &mut findings).is_none());
        let found = findings.refusals;
        assert_eq!(found.len(), expected.len(), "{found:#?}");
        assert!(expected.iter().all(|text| found.iter().any(|it| it.contains(text))), "{found:#?}");
    }
}

struct Started {
    start: Start,
    data: String,
    file: String,
    warnings: String,
}

impl Started {
    fn get(&self, name: &str) -> Option<&str> {
        self.file.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('='))
    }

    /// Each as `LISTENER NAME:PASSWORD`.
    fn users(&self) -> Vec<String> {
        let users = self.start.config.configured_users.iter();
        users.map(|it| format!("{} {}:{}", it.listener, it.name, it.password)).collect()
    }
}

fn arguments(text: &str) -> Vec<String> {
    text.split('|').map(String::from).collect()
}
