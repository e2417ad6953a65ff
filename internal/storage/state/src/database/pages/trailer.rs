//! The trailer at the end of each page: a CRC, and the number of the commit that wrote the page.
//!
//! SQLite computes the checksum of a journal frame before the VFS can add the trailer. That checksum is linear, so the last
//! eight bytes of a trailer cancel the others out. To SQLite, each trailer then counts like zeros.

/// Length of a page in bytes.
pub const PAGE: usize = 4096;
/// SQLite never writes this page.
pub(crate) const LOCK_PAGE: u32 = (1 << 30) / PAGE as u32 + 1;
/// Length of a trailer in bytes. SQLite reserves them at the end of each page.
pub(crate) const TRAILER: usize = 32;
/// "Ottl": distinguishes Ottla's files from other SQLite databases.
pub(crate) const APPLICATION_ID: i32 = 0x4f74_746c;
/// The first format version whose pages have trailers.
pub(crate) const TRAILERS_VERSION: usize = 8;
/// The commit number of the pages that were written while the file was built.
pub(super) const BUILT: u64 = 1;

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Trailer {
    /// The number of the commit that wrote the page. Each commit writes page 1.
    pub(crate) commit: u64,
    /// In page 1, the wrapping sum of the [`term`] of each page. Otherwise 0.
    pub(crate) sum: u64,
}

impl Trailer {
    /// Reads the trailer of page `number`. `None` if the page is damaged, or belongs to another place.
    pub(crate) fn of(page: &[u8], number: u32) -> Option<Self> {
        let page: &[u8; PAGE] = page.try_into().ok()?;
        let trailer = Self::unverified(page);
        (trailer.commit >= BUILT && trailer.encode(page, number) == page[PAGE - TRAILER..]).then_some(trailer)
    }

    pub fn unverified(page: &[u8; PAGE]) -> Self {
        let (fields, _) = page[PAGE - TRAILER..].as_chunks();
        Self { commit: u64::from_le_bytes(fields[0]), sum: u64::from_le_bytes(fields[1]) }
    }

    /// A copy of the page with this trailer.
    pub fn put_on(self, page: &[u8; PAGE], number: u32) -> [u8; PAGE] {
        let mut with_trailer = *page;
        with_trailer[PAGE - TRAILER..].copy_from_slice(&self.encode(page, number));
        with_trailer
    }

    fn encode(self, page: &[u8; PAGE], number: u32) -> [u8; TRAILER] {
        let mut bytes = [0; TRAILER];
        bytes[..8].copy_from_slice(&self.commit.to_le_bytes());
        bytes[8..16].copy_from_slice(&self.sum.to_le_bytes());
        bytes[16..20].copy_from_slice(&number.to_le_bytes());
        let crc = crc32c::crc32c_append(crc32c::crc32c(&page[..PAGE - TRAILER]), &bytes[..20]);
        bytes[20..24].copy_from_slice(&crc.to_le_bytes());
        let [first, second] = checksum([0; 2], &bytes[..24]);
        bytes[24..28].copy_from_slice(&first.wrapping_add(second).wrapping_neg().to_le_bytes());
        bytes[28..].copy_from_slice(&second.wrapping_neg().to_le_bytes());
        bytes
    }
}

/// The number that a page has in its trailer. `None` if the page is damaged.
pub(super) fn number_in(page: &[u8]) -> Option<u32> {
    let number = u32::from_le_bytes(*page.get(PAGE - TRAILER + 16..)?.first_chunk()?);
    Trailer::of(page, number).map(|_| number)
}

/// Whether a trailer can replace the end of this page without changing the checksum of its frame.
pub(super) fn has_space_for_trailer(page: &[u8; PAGE]) -> bool {
    checksum([0; 2], &page[PAGE - TRAILER..]) == [0; 2]
}

/// A page's part of [`Trailer::sum`]. It differs for each commit number, and it is 0 in a file that was just built.
pub(crate) fn term(number: u32, commit: u64) -> u64 {
    if number == 1 {
        return 0;
    }
    let factor = u64::from(number).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    commit.saturating_sub(BUILT).wrapping_mul((factor ^ (factor >> 29)) | 1)
}

/// Whether the pages of a file with this header must have trailers. Two fields say so, and either one is enough.
pub(crate) fn promises_trailers(header: &[u8]) -> bool {
    let Some(header) = header.first_chunk::<72>() else { return false };
    let reserved = usize::from(header[20]);
    let is_ours = header[68..] == APPLICATION_ID.to_be_bytes();
    let version = u32::from_be_bytes([header[60], header[61], header[62], header[63]]) as usize;
    reserved == TRAILER || (is_ours && (reserved > 0 || version >= TRAILERS_VERSION))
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
