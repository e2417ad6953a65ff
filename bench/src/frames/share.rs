//! The frames of share groups, for one topic. The requests have the defaults of Java's share consumer.

use std::ops::Range;

use super::{
    Malformed, NONE, Reader, Writer, batches, field,
    groups::{TopicId, Who},
};

/// Java's default for `fetch.max.bytes`.
pub const FETCH_MAX_BYTES: i32 = 50 << 20;

const SHARE_GROUP_HEARTBEAT: (i16, i16) = (76, 1);
const SHARE_FETCH: (i16, i16) = (78, 2);
const SHARE_ACKNOWLEDGE: (i16, i16) = (79, 2);
const DESCRIBE_SHARE_GROUP_OFFSETS: (i16, i16) = (90, 1);
const MAX_POLL_RECORDS: i32 = 500;
const ACCEPT: i8 = 1;

/// A partition, and offsets in it.
pub type Offsets = (i32, Vec<Range<i64>>);

/// A heartbeat. Epoch 0 joins, and -1 leaves. [`super::groups::read_beaten`] decodes the response.
pub fn heartbeat(who: Who<'_>, topic: &str) -> Vec<u8> {
    let mut w = request_of(SHARE_GROUP_HEARTBEAT, who);
    w.null_string(); // rack
    if who.generation == 0 {
        w.array(1);
        w.string(topic);
    } else {
        w.null_string(); // the subscription is unchanged
    }
    w.tags();
    w.finish()
}

/// A fetch that adds these partitions to the session, and accepts their offsets. `who` has the session's epoch.
pub fn fetch(who: Who<'_>, max_bytes: i32, topic: &TopicId, accepts: &[Offsets]) -> Vec<u8> {
    let mut w = request_of(SHARE_FETCH, who);
    w.i32(500); // max wait in milliseconds
    w.i32(1); // min bytes
    w.i32(max_bytes);
    w.i32(MAX_POLL_RECORDS);
    w.i32(MAX_POLL_RECORDS); // batch size
    w.i8(0); // acquire mode: whole batches
    put_accepts(&mut w, topic, accepts);
    w.array(0); // forgotten topics
    w.tags();
    w.finish()
}

/// A request that accepts these offsets and closes the session.
pub fn close(group: &str, member: &str, topic: &TopicId, accepts: &[Offsets]) -> Vec<u8> {
    let mut w = request_of(SHARE_ACKNOWLEDGE, Who { group, member, generation: -1 });
    put_accepts(&mut w, topic, accepts);
    w.tags();
    w.finish()
}

/// A request for the lag of a group in all its partitions.
pub fn lag(group: &str) -> Vec<u8> {
    let mut w = Writer::request(DESCRIBE_SHARE_GROUP_OFFSETS);
    w.array(1);
    w.string(group);
    w.null_string(); // all topics
    w.tags();
    w.tags();
    w.finish()
}

/// The records that a member has acquired in one partition.
pub struct Acquired<'a> {
    /// The partition.
    pub partition: i32,
    /// The batches. They may have more records than were acquired.
    pub records: &'a [u8],
    /// The offsets. Adjacent ranges are joined, as in the accepts of Java's client.
    pub offsets: Vec<Range<i64>>,
    /// Whether all delivery counts are 1.
    pub is_first_delivery: bool,
}

impl Acquired<'_> {
    /// Whether the batches contain every acquired offset.
    pub fn is_complete(&self) -> bool {
        self.offsets.iter().all(|range| {
            let reached = batches(self.records).fold(range.start, |next, batch| {
                let base = i64::from_be_bytes(field(batch, 0));
                let end = base.saturating_add(i64::from(i32::from_be_bytes(field(batch, 23))) + 1);
                if (base..end).contains(&next) { end } else { next }
            });
            reached >= range.end
        })
    }
}

/// Decodes the response to [`fetch`]: the first error of the fetch or its accepts, and the partitions with records.
pub fn read_fetched(response: &[u8]) -> Result<(i16, Vec<Acquired<'_>>), Malformed> {
    let mut all = Vec::new();
    let code = read_partitions(response, 2, |r, partition| {
        let length = r.array()?;
        let records = r.slice(length)?;
        let mut acquired = Acquired { partition, records, offsets: Vec::new(), is_first_delivery: true };
        for _ in 0..r.array()? {
            let range = r.i64()?..r.i64()?.saturating_add(1);
            match acquired.offsets.last_mut() {
                Some(last) if last.end == range.start => last.end = range.end,
                _ => acquired.offsets.push(range),
            }
            acquired.is_first_delivery &= r.i16()? == 1;
            r.skip_tags()?;
        }
        if !acquired.offsets.is_empty() {
            all.push(acquired);
        }
        Ok(())
    })?;
    Ok((code, all))
}

/// Decodes the response to [`close`]: its first error code.
pub fn read_closed(response: &[u8]) -> Result<i16, Malformed> {
    read_partitions(response, 1, |_, _| Ok(()))
}

/// Decodes the response to [`lag`]: its first error code, and the sum of the lags.
pub fn read_lag(response: &[u8]) -> Result<(i16, i64), Malformed> {
    let mut r = Reader::response(response)?;
    r.skip(4)?; // throttle time
    r.expect_array(1)?;
    r.skip_string()?;
    let mut code = NONE;
    let mut lag = 0_i64;
    for _ in 0..r.array()? {
        r.skip_string()?;
        r.skip(16)?; // topic id
        for _ in 0..r.array()? {
            r.skip(16)?; // partition, start offset, leader epoch
            lag = lag.saturating_add(r.i64()?);
            code = first_error(&mut r, code)?;
            r.skip_tags()?;
        }
        r.skip_tags()?;
    }
    Ok((first_error(&mut r, code)?, lag))
}

fn request_of(api: (i16, i16), who: Who<'_>) -> Writer {
    let mut w = Writer::request(api);
    w.string(who.group);
    w.string(who.member);
    w.i32(who.generation);
    w
}

fn put_accepts(w: &mut Writer, topic: &TopicId, accepts: &[Offsets]) {
    w.i8(0); // renews no lock
    if accepts.is_empty() {
        return w.array(0);
    }
    w.array(1);
    w.out.extend_from_slice(topic);
    w.array(accepts.len());
    for (partition, ranges) in accepts {
        w.i32(*partition);
        w.array(ranges.len());
        for range in ranges {
            w.i64(range.start);
            w.i64(range.end - 1);
            w.array(1);
            w.i8(ACCEPT);
            w.tags();
        }
        w.tags();
    }
    w.tags();
}

/// Reads partitions with `errors` error codes each, and returns the first error. `rest` reads the fields after the leader.
fn read_partitions<'a>(
    response: &'a [u8],
    errors: usize,
    mut rest: impl FnMut(&mut Reader<'a>, i32) -> Result<(), Malformed>,
) -> Result<i16, Malformed> {
    let mut r = Reader::response(response)?;
    r.skip(4)?; // throttle time
    let mut code = first_error(&mut r, NONE)?;
    r.skip(4)?; // lock timeout
    for _ in 0..r.array()? {
        r.skip(16)?; // topic id
        for _ in 0..r.array()? {
            let partition = r.i32()?;
            for _ in 0..errors {
                code = first_error(&mut r, code)?;
            }
            r.skip(8)?; // leader
            r.skip_tags()?;
            rest(&mut r, partition)?;
            r.skip_tags()?;
        }
        r.skip_tags()?;
    }
    Ok(code)
}

/// Reads an error code and its message. An `earlier` error takes precedence.
fn first_error(r: &mut Reader<'_>, earlier: i16) -> Result<i16, Malformed> {
    let code = r.i16()?;
    r.skip_string()?;
    Ok(if earlier == NONE { code } else { earlier })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frames::Batch;

    #[test]
    fn an_acquired_offset_needs_a_whole_batch_that_contains_it() {
        let check = |records, end| {
            Acquired { partition: 0, records, offsets: vec![0..1, 3..end], is_first_delivery: true }
                .is_complete()
        };
        let batch = Batch::equal(5, 100, 0).bytes;
        assert!(check(&batch, 5));
        assert!(!check(&batch, 6));
        assert!(!check(&batch[..batch.len() - 1], 5));
    }
}
