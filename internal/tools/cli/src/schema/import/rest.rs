//! Reads another registry through its REST API.
//!
//! It asks for each version, because `/schemas` may be cut without notice, and does not always mark deleted versions.

use std::{
    collections::BTreeSet,
    panic::resume_unwind,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    thread,
};

use ottla_cli_shared::registry::{self, Http, Version, path_segment, version_path};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use super::contents::{Contents, is_in_other_context, unqualified};
use crate::{
    context::Context,
    failure::{Failure, Result},
    schema::settings::{self, READWRITE},
    terminal,
};

const READERS: usize = 4;
const PAGE_ITEMS: usize = 1000;
/// No registry cuts a list of versions that is shorter. This saves two requests for most subjects.
const UNCUT_VERSIONS: usize = 20;

/// One subject, or the settings of the whole registry.
struct Subject<'a> {
    name: &'a str,
    versions: Vec<Version>,
    config: Option<Map<String, Value>>,
    mode: Option<Value>,
}

pub fn read(url: &str, context: &Context) -> Result<Contents> {
    let http = &Http::for_import(url, registry::options(context)).map_err(Failure::usage)?;
    let mut names: BTreeSet<String> = list(http, "/subjects?deleted=true", 0)?;
    let contexts: Option<Vec<String>> = http.get_if_supported("/contexts").map_err(Failure::other)?;
    for context in contexts.iter().flatten().filter(|it| *it != ".") {
        let prefix = path_segment(&format!(":{context}:"));
        names.extend(list::<String>(http, &format!("/subjects?deleted=true&subjectPrefix={prefix}"), 0)?);
    }
    let (in_other_contexts, names): (_, BTreeSet<_>) =
        names.into_iter().partition(|it| is_in_other_context(it));
    let mut contents = Contents { in_other_contexts, ..Contents::default() };
    let subjects = read_all(http, &Vec::from_iter(names.iter().map(|it| unqualified(it))))?;
    for Subject { name, versions, config, mode } in
        [with_settings(http, "", Vec::new())?].into_iter().chain(subjects)
    {
        versions.into_iter().for_each(|it| contents.add(it));
        contents.set_config(name, config);
        // Karapace answers with the registry's mode if a subject has none.
        let is_inherited = |mode: &str| !name.is_empty() && mode == READWRITE && contents.is_writable();
        let mode = mode.as_ref().and_then(|it| it["mode"].as_str()).filter(|it| !is_inherited(it));
        contents.set_mode(name, mode);
    }
    if !contents.versions.is_empty() {
        let path = format!("/schemas/ids/{}?fetchMaxId=true", contents.highest_id);
        let answer: Option<Value> = http.get(&path).map_err(Failure::other)?;
        match answer.and_then(|it| i32::try_from(it["maxId"].as_i64()?).ok()) {
            Some(id) => contents.highest_id = contents.highest_id.max(id),
            None => terminal::note(
                "Warning: the source does not tell its highest id, so the id of a permanently deleted schema may be given out again.",
            ),
        }
    }
    Ok(contents.finish())
}

fn read_all<'a>(http: &Http, names: &[&'a str]) -> Result<Vec<Subject<'a>>> {
    let next = AtomicUsize::new(0);
    let work = || -> Result<Vec<Subject<'a>>> {
        let mut subjects = Vec::new();
        while let at = next.fetch_add(1, Relaxed)
            && let Some(name) = names.get(at)
        {
            terminal::progress(&format!("Reading subject {} of {}", at + 1, names.len()));
            let subject = versions(http, name).and_then(|versions| with_settings(http, name, versions));
            // A failure also ends the other readers.
            let subject = subject.inspect_err(|_| next.store(names.len(), Relaxed));
            subjects.push(subject.map_err(|it| it.within(&format!("subject {name}")))?);
        }
        Ok(subjects)
    };
    thread::scope(|scope| {
        let others =
            Vec::from_iter((1..READERS).flat_map(|_| thread::Builder::new().spawn_scoped(scope, work)));
        let mut all = work()?;
        for reader in others {
            all.extend(reader.join().unwrap_or_else(|panic| resume_unwind(panic))?);
        }
        Ok(all)
    })
}

fn versions(http: &Http, name: &str) -> Result<Vec<Version>> {
    let path = format!("/subjects/{}/versions?deleted=", path_segment(name));
    // In this order, a version that is registered meanwhile does not count as deleted.
    let all: BTreeSet<i32> = list(http, &format!("{path}true"), UNCUT_VERSIONS)?;
    let live: BTreeSet<i32> = list(http, &format!("{path}false"), UNCUT_VERSIONS)?;
    let read = |number: &i32| {
        let found =
            http.get::<Version>(&(version_path(name, number) + "?deleted=true")).map_err(Failure::other)?;
        let found =
            found.filter(|it| unqualified(&it.subject) == name && it.number == *number).ok_or_else(|| {
                Failure::other(format!("the source lists version {number}, but does not return it"))
                    .hint("Run the command again, or read the source's topic with --topic.")
            })?;
        Ok(Version { is_deleted: !live.contains(number), ..found })
    };
    all.union(&live).map(read).collect()
}

fn with_settings<'a>(http: &Http, name: &'a str, versions: Vec<Version>) -> Result<Subject<'a>> {
    let config = http.get_if_supported(&settings::path("config", name)).map_err(Failure::other)?;
    let mode = http.get_if_supported(&settings::path("mode", name)).map_err(Failure::other)?;
    Ok(Subject { name, versions, config, mode })
}

/// Reads pages until one has nothing new, or fewer than `uncut` items. A registry may shorten pages, or ignore the parameters.
fn list<T: DeserializeOwned + Ord>(http: &Http, target: &str, uncut: usize) -> Result<BTreeSet<T>> {
    let mut all = BTreeSet::new();
    loop {
        let before = all.len();
        let page = http.get::<Vec<T>>(&format!("{target}&offset={before}&limit={PAGE_ITEMS}"));
        all.extend(page.map_err(Failure::other)?.into_iter().flatten());
        if all.len() - before < uncut.max(1) {
            return Ok(all);
        }
    }
}
