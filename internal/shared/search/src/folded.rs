//! Rules out short records quickly for a text whose case is ignored. For them, starting a regular expression is most of the work.

use memchr::memmem::Finder;

/// Longer data goes straight to the regular expression.
const DATA_BYTES_MAX: usize = 256;
/// A shorter part rules out too few records.
const PART_BYTES_MIN: usize = 3;
/// In ASCII, the two cases of a letter differ in this bit.
const CASE_BIT: u8 = 0x20;

/// A part of a text that is ASCII in every case.
#[derive(Debug)]
pub(crate) struct FoldedPart(Finder<'static>);

impl FoldedPart {
    pub(crate) fn of(text: &str) -> Option<Self> {
        // The Kelvin sign is a case of k, and the long s is one of s.
        let parts = text.split(|it: char| !it.is_ascii() || "kKsS".contains(it));
        let part = parts.max_by_key(|it| it.len()).filter(|it| it.len() >= PART_BYTES_MIN)?;
        Some(Self(Finder::new(&Vec::from_iter(part.bytes().map(|it| it | CASE_BIT))).into_owned()))
    }

    /// False only if the text is not in the bytes.
    pub(crate) fn may_be_in(&self, bytes: &[u8]) -> bool {
        let mut buffer = [0; DATA_BYTES_MAX];
        let Some(folded) = buffer.get_mut(..bytes.len()) else { return true };
        folded.iter_mut().zip(bytes).for_each(|(to, from)| *to = from | CASE_BIT);
        self.0.find(folded).is_some()
    }
}
