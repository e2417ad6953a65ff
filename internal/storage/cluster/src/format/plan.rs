//! The plan of a cluster's balance, and the traffic that brokers report for it.

use bytes::{Buf, BufMut, Bytes};
use ottla_storage::SHARDS;

use super::{FormatError, decode, encode, get_list, put_list};

/// The wanted owner of each shard.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Plan {
    /// For how many samples in a row the traffic must ask for moves.
    pub(crate) patience: u16,
    /// The brokers that it was made for, sorted.
    pub(crate) nodes: Vec<i32>,
    pub(crate) shards: Vec<PlannedShard>,
}

/// The owner of a shard, and the load that the plan assumes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct PlannedShard {
    pub(crate) node: i32,
    pub(crate) partitions: u32,
    /// In bytes per second.
    pub(crate) traffic: u32,
}

impl Plan {
    pub(crate) fn encode(&self) -> Bytes {
        encode(|out| {
            out.put_u16(self.patience);
            put_list(out, &self.nodes, |out, node| out.put_i32(*node));
            put_list(out, &self.shards, |out, shard| {
                out.put_i32(shard.node);
                out.put_u32(shard.partitions);
                out.put_u32(shard.traffic);
            });
        })
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        decode(bytes, |input| {
            let patience = input.try_get_u16()?;
            let nodes = get_list(input, |it| Ok(it.try_get_i32()?))?;
            let shards = get_list(input, |it| {
                Ok(PlannedShard {
                    node: it.try_get_i32()?,
                    partitions: it.try_get_u32()?,
                    traffic: it.try_get_u32()?,
                })
            })?;
            if shards.len() == SHARDS {
                Ok(Self { patience, nodes, shards })
            } else {
                Err(FormatError::Damaged)
            }
        })
    }
}

/// Encodes the numbers of shards, each with its bytes per second.
pub(crate) fn encode_traffic(shards: &[(u16, u32)]) -> Bytes {
    encode(|out| {
        put_list(out, shards, |out, (shard, traffic)| {
            out.put_u16(*shard);
            out.put_u32(*traffic);
        })
    })
}

pub(crate) fn decode_traffic(bytes: &[u8]) -> Result<Vec<(u16, u32)>, FormatError> {
    decode(bytes, |input| get_list(input, |it| Ok((it.try_get_u16()?, it.try_get_u32()?))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_never_change_and_a_plan_has_all_shards() {
        let shard = PlannedShard { node: 7, partitions: 2, traffic: 3 };
        let mut plan = Plan { patience: 5, nodes: vec![7], shards: vec![shard; SHARDS] };
        assert!(
            plan.encode()
                .starts_with(b"\x01\0\x05\0\0\0\x01\0\0\0\x07\0\0\x04\0\0\0\0\x07\0\0\0\x02\0\0\0\x03")
        );
        assert_eq!(Plan::decode(&plan.encode()).as_ref(), Ok(&plan));
        plan.shards.pop();
        assert_eq!(Plan::decode(&plan.encode()), Err(FormatError::Damaged));
        let traffic = encode_traffic(&[(258, 9)]);
        assert!(traffic.starts_with(b"\x01\0\0\0\x01\x01\x02\0\0\0\x09"));
        assert_eq!(decode_traffic(&traffic), Ok(vec![(258, 9)]));
    }
}
