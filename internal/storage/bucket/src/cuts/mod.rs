//! The format of cuts and bases. `docs/internals/formats/bucket.md` describes it.
//!
//! | module | contents |
//! |---|---|
//! | `keys` | the names of the objects. The key of a head describes its cut, so listings alone lead to a moment |
//! | `stream` | the bytes of a cut |
//! | `writer` | divides these bytes into objects |
//! | `chain` | finds and reads a base with its cuts |
//! | `steps` | the small objects that continue the newest cut |
//! | `deletions` | the lists of deleted topics |

mod chain;
pub(crate) mod deletions;
pub(crate) mod keys;
pub(crate) mod steps;
mod stream;
pub(crate) mod writer;

pub(crate) use self::chain::Chunks;
pub use self::{
    chain::{Chain, ChainError, Target, all_cuts, bases, show_time},
    deletions::{DeletedTopic, deleted_topics},
    keys::{Base, Cut, CutId},
    stream::{FileKind, Item},
};

/// Runs the parsers of keys and streams, for the fuzz target `files`. Returns whether one has accepted the input.
#[doc(hidden)]
pub fn fuzz(bytes: &[u8]) -> bool {
    let text = String::from_utf8_lossy(bytes);
    let key = Base::parse(&text).map(|base| base.key()).or_else(|| Some(Cut::parse(&text)?.key()));
    let key = key.or_else(|| Some(keys::Link::parse(&text)?.key()));
    let key = key.or_else(|| Some(steps::Step::parse(&text)?.key()));
    text.lines().for_each(|line| drop(deletions::parse(line)));
    let mut decoder = stream::Decoder::new(String::new());
    let decoded = bytes.chunks(100).try_for_each(|chunk| decoder.push(chunk, &mut |_| Ok(())));
    key.inspect(|key| assert_eq!(*key, text)).is_some() || decoded.and_then(|()| decoder.finish()).is_ok()
}
