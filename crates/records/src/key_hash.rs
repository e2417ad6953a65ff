//! The hashes by which producers choose the partition for a key. The partition is the hash modulo the number of partitions.

/// As in Kafka's Java client: Austin Appleby's MurmurHash2 with Kafka's seed, without the sign bit.
pub fn murmur2(key: &[u8]) -> u32 {
    let mix = |number: u32| number.wrapping_mul(0x5bd1_e995);
    let word_of = |bytes: &[u8]| bytes.iter().rev().fold(0, |word, byte| word << 8 | u32::from(*byte));
    let (words, rest) = key.as_chunks::<4>();
    let mut hash = words.iter().fold(0x9747_b28c ^ key.len() as u32, |hash, bytes| {
        let mixed = mix(word_of(bytes));
        mix(hash) ^ mix(mixed ^ (mixed >> 24))
    });
    if !rest.is_empty() {
        hash = mix(hash ^ word_of(rest));
    }
    hash = mix(hash ^ (hash >> 13));
    (hash ^ (hash >> 15)) & 0x7fff_ffff
}

/// As in sarama: the absolute value of FNV-1a as a signed 32-bit number. The hash is by Glenn Fowler, Landon Curt Noll and Kiem-Phong Vo.
pub fn fnv1a(key: &[u8]) -> u32 {
    let hash =
        key.iter().fold(0x811c_9dc5, |hash: u32, byte| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193));
    (hash as i32).unsigned_abs()
}

/// As in librdkafka: the CRC-32 of zlib.
pub fn crc32(key: &[u8]) -> u32 {
    crc32fast::hash(key)
}
