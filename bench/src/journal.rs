//! Writes the raw figures, and keeps finished runs for `--resume`. Both files have one JSON object per run.
//!
//! Invariant: a file of kept runs has the figures of one binary, one machine and one set of options. It has no
//! failed run, and no run of a `--broker` or a `--baseline`, whose binary can differ in the next call.

use std::{
    fs::{self, File},
    io::Write,
    path::{Path, PathBuf},
    process::Command,
};

use ottla_bench_harness::{
    failure::{Doing, Result},
    machine::Machine,
};
use ring::digest::{SHA256, digest};
use serde_json::{Value, json};

use crate::{
    options::{Options, STARTED},
    report::{Results, Run},
    rows::{self, Figures},
    runner::Step,
};

/// The Ottla binary that is measured.
pub struct Binary {
    path: PathBuf,
    version: String,
    sha256: String,
}

impl Binary {
    /// Reads the binary, and asks it for its version.
    pub fn identify(path: &Path) -> Result<Binary> {
        let output =
            Command::new(path).arg("--version").output().doing(format_args!("run {}", path.display()))?;
        let version = String::from_utf8_lossy(&output.stdout).lines().next().unwrap_or_default().to_owned();
        Ok(Binary { path: path.to_owned(), version, sha256: hash_of_file(path)? })
    }

    /// The version and the hash.
    pub fn describe(&self) -> String {
        format!("{}, SHA-256 `{}`", self.version, self.sha256)
    }
}

/// The files that get each finished run.
pub struct Journal {
    raw: File,
    kept: Option<File>,
    binary: Option<Binary>,
}

impl Journal {
    /// Creates the file of raw figures. With `--resume`, it adds the runs of earlier calls to it and to `results`.
    pub fn open(
        options: &Options,
        machine: &Machine,
        binary: Option<Binary>,
        results: &mut Results,
    ) -> Result<Journal> {
        create_parent(&options.json)?;
        let mut raw = File::create(&options.json).doing(format_args!("create {}", options.json.display()))?;
        let Some(sha256) = binary.as_ref().filter(|_| options.resume).map(|binary| &binary.sha256) else {
            return Ok(Journal { raw, kept: None, binary });
        };
        let path = options.home.join(".cache/runs").join(file_name(sha256, machine, &options.summary()));
        create_parent(&path)?;
        let what = format!("open {}", path.display());
        let mut kept = File::options().create(true).append(true).open(&path).doing(&what)?;
        let text = fs::read_to_string(&path).doing(&what)?;
        if !text.is_empty() && !text.ends_with('\n') {
            writeln!(kept).doing(&what)?;
        }
        let mut count = 0;
        for line in text.lines() {
            // A crash may have cut a line short. Its run is repeated.
            let Some((step, figures)) = decode(line) else { continue };
            if step.pass < options.passes && !results.has(&step) {
                writeln!(raw, "{line}").doing("write the raw figures")?;
                results.add(step, Ok(figures));
                count += 1;
            }
        }
        eprintln!("{count} finished runs in {}", path.display());
        Ok(Journal { raw, kept: Some(kept), binary })
    }

    /// Writes a run. Fails if the binary has been replaced.
    pub fn record(&mut self, step: &Step, unix_ms: i64, run: &Run) -> Result<()> {
        if let Some(binary) = self.binary.as_ref().filter(|_| step.kind.is_ottla())
            && hash_of_file(&binary.path)? != binary.sha256
        {
            return Err(
                format!("{} has changed during the run; measure a copy", binary.path.display()).into()
            );
        }
        let line = encode(step, unix_ms, run) + "\n";
        self.raw.write_all(line.as_bytes()).doing("write the raw figures")?;
        if let Some(kept) = self.kept.as_mut().filter(|_| run.is_ok() && STARTED.contains(&step.kind)) {
            kept.write_all(line.as_bytes()).doing("keep the run")?;
        }
        Ok(())
    }
}

fn file_name(sha256: &str, machine: &Machine, options: &str) -> String {
    // The measured speeds of the disk differ from call to call.
    let constant = Vec::from_iter(machine.lines.iter().filter(|(what, _)| !what.starts_with("durable")));
    format!("{}-{}.jsonl", &sha256[..16], &hash(format!("{constant:?} {options}").as_bytes())[..16])
}

fn encode(step: &Step, unix_ms: i64, run: &Run) -> String {
    let figures = run.as_ref().ok().map(|figures| &figures.0);
    let failed = run.as_ref().err();
    let line = json!({
        "unix_ms": unix_ms, "pass": step.pass, "row": step.row.name, "broker": step.kind.name(),
        "failed": failed, "figures": figures,
    });
    line.to_string()
}

fn decode(line: &str) -> Option<(Step, Figures)> {
    let value: Value = serde_json::from_str(line).ok()?;
    let step = Step {
        pass: value["pass"].as_u64()?.try_into().ok()?,
        row: rows::find(value["row"].as_str()?)?,
        kind: STARTED.into_iter().find(|kind| value["broker"] == kind.name())?,
    };
    let figures = value["figures"].as_object()?.iter();
    Some((step, Figures(figures.filter_map(|(name, value)| Some((name.clone(), value.as_f64()?))).collect())))
}

fn create_parent(path: &Path) -> Result<()> {
    let Some(parent) = path.parent() else { return Ok(()) };
    fs::create_dir_all(parent).doing(format_args!("create {}", parent.display()))
}

fn hash_of_file(path: &Path) -> Result<String> {
    Ok(hash(&fs::read(path).doing(format_args!("read {}", path.display()))?))
}

fn hash(bytes: &[u8]) -> String {
    digest(&SHA256, bytes).as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use ottla_bench_harness::broker::Kind;

    use super::*;
    use crate::options;

    /// A directory with a file that stands for the binary.
    struct Home(PathBuf);

    impl Home {
        fn new(name: &str) -> Home {
            let dir = std::env::temp_dir().join(format!("ottla-bench-{name}-{}", std::process::id()));
            fs::create_dir_all(&dir).unwrap();
            fs::write(dir.join("ottla"), "one").unwrap();
            Home(dir)
        }

        fn open(&self, line: &str) -> (Journal, Results) {
            let parsed = options::parse(line.split(' ').map(str::to_owned), &self.0);
            let Ok(options::Command::Run(options)) = parsed else { panic!("{line}") };
            let path = self.0.join("ottla");
            let binary = Binary { sha256: hash_of_file(&path).unwrap(), path, version: String::new() };
            let mut results = Results::new(256.0);
            let journal = Journal::open(&options, &Machine { lines: Vec::new() }, Some(binary), &mut results);
            (journal.unwrap(), results)
        }
    }

    impl Drop for Home {
        fn drop(&mut self) {
            let _ = fs::remove_dir_all(&self.0);
        }
    }

    fn step(kind: Kind) -> Step {
        Step { pass: 0, row: rows::find("burst").unwrap(), kind }
    }

    fn finished() -> Run {
        Ok(Figures([("mb_per_s".to_owned(), 5.0), ("acks_per_flush".to_owned(), f64::INFINITY)].into()))
    }

    #[test]
    fn only_finished_runs_of_the_same_binary_and_options_are_resumed() {
        let home = Home::new("resume");
        let (mut journal, _) = home.open("--resume");
        journal.record(&step(Kind::Ottla), 0, &finished()).unwrap();
        journal.record(&step(Kind::Kafka), 0, &Err("a \"quoted\" failure".to_owned())).unwrap();
        let has = |line, kind| home.open(line).1.has(&step(kind));
        assert!(has("--write-results --rows tls", Kind::Ottla));
        assert!(!has("--resume", Kind::Kafka));
        assert!(!has("--threads", Kind::Ottla));
        assert!(!has("--resume --seconds 1", Kind::Ottla));
        assert!(!has("--resume --ottla-set a=b", Kind::Ottla));
        fs::write(home.0.join("ottla"), "two").unwrap();
        assert!(!has("--resume", Kind::Ottla));
        assert!(journal.record(&step(Kind::Ottla), 0, &finished()).is_err());
    }

    #[test]
    fn a_torn_line_does_not_spoil_the_next_run() {
        let home = Home::new("torn");
        home.open("--resume").0.kept.unwrap().write_all(b"{\"pass\":").unwrap();
        home.open("--resume").0.record(&step(Kind::Ottla), 0, &finished()).unwrap();
        assert!(home.open("--resume").1.has(&step(Kind::Ottla)));
    }
}
