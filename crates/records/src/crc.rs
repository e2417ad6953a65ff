//! CRC-32C (Castagnoli), the checksum of record batches, in one call or incrementally.
//!
//! It uses the processor's CRC instruction if there is one.

/// The CRC-32C of `bytes`.
#[must_use]
pub fn crc32c(bytes: &[u8]) -> u32 {
    ::crc32c::crc32c(bytes)
}

/// Continues a CRC-32C: returns the CRC of the bytes that `crc` covers, followed by `bytes`. The CRC of zero
/// bytes is 0.
#[must_use]
pub fn crc32c_append(crc: u32, bytes: &[u8]) -> u32 {
    ::crc32c::crc32c_append(crc, bytes)
}

/// The CRC-32C of two parts in a row, from their own CRCs and the length of the second one.
#[must_use]
pub fn crc32c_join(first: u32, second: u32, second_len: usize) -> u32 {
    past_zeros(first, second_len) ^ second
}

/// The CRC-32C of a message after its head was overwritten. It is computed from the old CRC, the old and the
/// new head, and the number of bytes after the head.
///
/// The bytes after the head are not read, so damage in them stays detectable: the new CRC matches if and only
/// if the old one did.
///
/// # Panics
///
/// If the two heads have different lengths.
#[must_use]
pub fn crc32c_with_head(crc: u32, old_head: &[u8], new_head: &[u8], bytes_after: usize) -> u32 {
    assert_eq!(old_head.len(), new_head.len(), "both heads must have the same length");
    // CRCs are linear. If two messages have the same length and the same end, the difference of their CRCs is
    // the difference of the CRCs of their heads, shifted by the bytes after the heads.
    let difference = crc32c(old_head) ^ crc32c(new_head);
    crc ^ past_zeros(difference, bytes_after)
}

/// The polynomial of CRC-32C. The lowest power is in the highest bit, as in the CRC itself.
const POLYNOMIAL: u32 = 0x82f6_3b78;

/// At index `k`: `x` to the power of `8 << k` modulo the polynomial. Multiplying by it appends `1 << k` zero
/// bytes.
const ZEROS: [u32; usize::BITS as usize] = {
    let mut powers = [1 << (31 - 8); usize::BITS as usize];
    let mut k = 1;
    while k < powers.len() {
        powers[k] = multiply(powers[k - 1], powers[k - 1]);
        k += 1;
    }
    powers
};

/// The CRC, or difference of two CRCs, after `count` zero bytes are appended.
fn past_zeros(crc: u32, count: usize) -> u32 {
    ZEROS
        .iter()
        .enumerate()
        .filter(|(k, _)| count >> k & 1 == 1)
        .fold(crc, |crc, (_, &power)| multiply(crc, power))
}

/// The product of two polynomials over GF(2), modulo [`POLYNOMIAL`].
const fn multiply(mut a: u32, mut b: u32) -> u32 {
    let mut product = 0;
    let mut power = 0;
    while power < 32 {
        product ^= b & (a >> 31).wrapping_neg();
        a <<= 1;
        b = b >> 1 ^ POLYNOMIAL & (b & 1).wrapping_neg();
        power += 1;
    }
    product
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// The test vectors of RFC 3720, appendix B.4.
    #[test]
    fn the_vectors_of_the_standard_match() {
        let ascending: Vec<u8> = (0..32).collect();
        for (bytes, crc) in
            [(&[0; 32][..], 0x8a91_36aa), (&[255; 32], 0x62a8_ab43), (&ascending, 0x46dd_794e), (b"", 0)]
        {
            assert_eq!(crc32c(bytes), crc);
        }
    }

    proptest! {
        #[test]
        fn a_stream_has_the_crc_of_the_whole(bytes: Vec<u8>, cut: prop::sample::Index) {
            let (head, tail) = bytes.split_at(cut.index(bytes.len() + 1));
            prop_assert_eq!(crc32c_append(crc32c(head), tail), crc32c(&bytes));
            prop_assert_eq!(crc32c_join(crc32c(head), crc32c(tail), tail.len()), crc32c(&bytes));
        }

        #[test]
        fn an_overwritten_head_changes_the_crc_as_computing_it_again_does(
            heads in prop::collection::vec(any::<(u8, u8)>(), 0..40),
            tail: Vec<u8>,
        ) {
            let (old, new): (Vec<u8>, Vec<u8>) = heads.into_iter().unzip();
            let before = crc32c_append(crc32c(&old), &tail);
            let after = crc32c_append(crc32c(&new), &tail);
            prop_assert_eq!(crc32c_with_head(before, &old, &new, tail.len()), after);
        }
    }
}
