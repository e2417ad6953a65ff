//! Chooses the partition for a key, as Kafka's Java client does.

/// The partition for a key, in a topic with this many.
pub fn partition_for(key: &[u8], partitions: usize) -> usize {
    if partitions <= 1 { 0 } else { java_hash(key) as usize % partitions }
}

/// The hash by which Kafka's Java client chooses a partition: Austin Appleby's MurmurHash2, without the sign bit.
fn java_hash(key: &[u8]) -> u32 {
    let mix = |number: u32| number.wrapping_mul(0x5bd1_e995);
    let hash = key.chunks(4).fold(0x9747_b28c ^ key.len() as u32, |hash, bytes| {
        let word = bytes.iter().rev().fold(0, |word, byte| word << 8 | u32::from(*byte));
        if bytes.len() == 4 { mix(hash) ^ mix(mix(word) ^ (mix(word) >> 24)) } else { mix(hash ^ word) }
    });
    let hash = mix(hash ^ (hash >> 13));
    (hash ^ (hash >> 15)) & 0x7fff_ffff
}
