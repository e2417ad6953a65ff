//! The names of the objects that hold pieces of files.

/// An object with pieces of files.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct DataId {
    /// The claim of the broker that wrote it.
    pub claim: u64,
    /// Its number within that claim.
    pub number: u64,
}

impl DataId {
    /// The common beginning of all these keys.
    pub const PREFIX: &str = "data";

    /// Its key. Keys have the same order as ids.
    pub fn key(self) -> String {
        format!("{}/{:016x}/{:016x}", Self::PREFIX, self.claim, self.number)
    }

    /// The object that has this key.
    pub fn parse(key: &str) -> Option<Self> {
        let mut numbers = key.split('/').skip(1).map(|text| u64::from_str_radix(text, 16).ok());
        let id = Self { claim: numbers.next()??, number: numbers.next()?? };
        (id.key() == key).then_some(id)
    }
}
