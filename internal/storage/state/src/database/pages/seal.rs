//! The seal at the end of each page: a CRC, and the number of the commit that wrote the page.
//!
//! SQLite computes the checksum of a journal frame before the VFS can seal its page. That checksum is linear, so the last
//! eight bytes of a seal cancel the others out. To SQLite, each seal then counts like zeros.

/// Length of a page in bytes.
pub const PAGE: usize = 4096;
/// SQLite never writes this page.
pub(crate) const LOCK_PAGE: u32 = (1 << 30) / PAGE as u32 + 1;
/// Length of a seal in bytes. SQLite reserves them at the end of each page.
pub(crate) const SEAL: usize = 32;
/// "Ottl": distinguishes Ottla's files from other SQLite databases.
pub(crate) const APPLICATION_ID: i32 = 0x4f74_746c;
/// The first format version whose pages have seals.
pub(crate) const SEALED_VERSION: usize = 8;
/// The commit number of the pages that were written while the file was built.
pub(super) const BUILT: u64 = 1;

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Seal {
    /// The number of the commit that wrote the page. Each commit writes page 1.
    pub(crate) commit: u64,
    /// In page 1, the wrapping sum of the [`term`] of each page. Otherwise 0.
    pub(crate) sum: u64,
}

impl Seal {
    /// Reads the seal of page `number`. `None` if the page is damaged, or belongs to another place.
    pub(crate) fn of(page: &[u8], number: u32) -> Option<Self> {
        let page: &[u8; PAGE] = page.try_into().ok()?;
        let seal = Self::unverified(page);
        (seal.commit >= BUILT && seal.encode(page, number) == page[PAGE - SEAL..]).then_some(seal)
    }

    pub fn unverified(page: &[u8; PAGE]) -> Self {
        let (fields, _) = page[PAGE - SEAL..].as_chunks();
        Self { commit: u64::from_le_bytes(fields[0]), sum: u64::from_le_bytes(fields[1]) }
    }

    /// A copy of the page with this seal.
    pub fn put_on(self, page: &[u8; PAGE], number: u32) -> [u8; PAGE] {
        let mut sealed = *page;
        sealed[PAGE - SEAL..].copy_from_slice(&self.encode(page, number));
        sealed
    }

    fn encode(self, page: &[u8; PAGE], number: u32) -> [u8; SEAL] {
        let mut bytes = [0; SEAL];
        bytes[..8].copy_from_slice(&self.commit.to_le_bytes());
        bytes[8..16].copy_from_slice(&self.sum.to_le_bytes());
        bytes[16..20].copy_from_slice(&number.to_le_bytes());
        let crc = crc32c::crc32c_append(crc32c::crc32c(&page[..PAGE - SEAL]), &bytes[..20]);
        bytes[20..24].copy_from_slice(&crc.to_le_bytes());
        let [first, second] = checksum([0; 2], &bytes[..24]);
        bytes[24..28].copy_from_slice(&first.wrapping_add(second).wrapping_neg().to_le_bytes());
        bytes[28..].copy_from_slice(&second.wrapping_neg().to_le_bytes());
        bytes
    }
}

/// The number that a page has in its seal. `None` if the page is damaged.
pub(super) fn number_in(page: &[u8]) -> Option<u32> {
    let number = u32::from_le_bytes(*page.get(PAGE - SEAL + 16..)?.first_chunk()?);
    Seal::of(page, number).map(|_| number)
}

/// Whether a seal can replace the end of this page without changing the checksum of its frame.
pub(super) fn has_space_for_seal(page: &[u8; PAGE]) -> bool {
    checksum([0; 2], &page[PAGE - SEAL..]) == [0; 2]
}

/// A page's part of [`Seal::sum`]. It differs for each commit number, and it is 0 in a file that was just built.
pub(crate) fn term(number: u32, commit: u64) -> u64 {
    if number == 1 {
        return 0;
    }
    let factor = u64::from(number).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    commit.saturating_sub(BUILT).wrapping_mul((factor ^ (factor >> 29)) | 1)
}

/// Whether the pages of a file with this header must have seals. Two fields say so, and either one is enough.
pub(crate) fn promises_seals(header: &[u8]) -> bool {
    let Some(header) = header.first_chunk::<72>() else { return false };
    let (reserved, is_ours) = (usize::from(header[20]), header[68..] == APPLICATION_ID.to_be_bytes());
    let version = u32::from_be_bytes([header[60], header[61], header[62], header[63]]) as usize;
    reserved == SEAL || (is_ours && (reserved > 0 || version >= SEALED_VERSION))
}

/// Continues SQLite's checksum of the journal.
pub fn checksum([mut first, mut second]: [u32; 2], bytes: &[u8]) -> [u32; 2] {
    for words in bytes.as_chunks().0 {
        let words = u64::from_le_bytes(*words);
        first = first.wrapping_add(words as u32).wrapping_add(second);
        second = second.wrapping_add((words >> 32) as u32).wrapping_add(first);
    }
    [first, second]
}
