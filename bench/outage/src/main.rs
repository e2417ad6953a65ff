//! The outage program with two more clients, and a plot of the memory of several runs.

mod clients;
mod plot;

use std::{env, fs, path::Path, process::ExitCode};

use outage::Result;
use serde_json::Value;

use crate::plot::{Run, Sample};

const USAGE: &str = "usage: ottla-outage-bench plot FROM_SECONDS TO_SECONDS CLIENT.HOW.jsonl...";

fn main() -> ExitCode {
    if env::args().nth(1).as_deref() != Some("plot") {
        return outage::main(&clients::ALL);
    }
    match draw(&Vec::from_iter(env::args().skip(2))) {
        Ok(svg) => {
            print!("{svg}");
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("error: {error}\n{USAGE}");
            ExitCode::from(2)
        }
    }
}

fn draw(args: &[String]) -> Result<String> {
    let [from, to, files @ ..] = args else { return Err("the times of the outage are missing".into()) };
    let read = |file: &String| read_run(Path::new(file)).map_err(|error| format!("{file}: {error}").into());
    let runs: Vec<Run> = files.iter().map(read).collect::<Result<_>>()?;
    Ok(plot::plot(&runs, (from.parse()?, to.parse()?)))
}

/// Reads a file that `--samples` has written.
fn read_run(path: &Path) -> Result<Run> {
    let name = path.file_stem().and_then(|name| name.to_str()?.split_once('.'));
    let (client, how) = name.ok_or("the name must be CLIENT.HOW.jsonl")?;
    let sample = |line: &str| {
        let sample: Value = serde_json::from_str(line).ok()?;
        Some(Sample { seconds: sample["t"].as_f64()?, resident_bytes: sample["rss_kib"].as_u64()? << 10 })
    };
    let samples = fs::read_to_string(path)?.lines().map(sample).collect::<Option<_>>();
    Ok(Run { client: client.into(), how: how.into(), samples: samples.ok_or("a line is not a sample")? })
}
