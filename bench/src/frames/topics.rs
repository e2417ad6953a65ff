//! The frames that create, delete and describe topics.

use super::{Malformed, NONE, Reader, Writer};

const LIST_OFFSETS: (i16, i16) = (2, 6);
const METADATA: (i16, i16) = (3, 9);
const CREATE_TOPICS: (i16, i16) = (19, 5);
const DELETE_TOPICS: (i16, i16) = (20, 4);

/// A CreateTopics request for topics with replication factor 1 and these settings.
pub fn create_topics(topics: &[impl AsRef<str>], partitions: i32, settings: &[(&str, String)]) -> Vec<u8> {
    let mut w = Writer::request(CREATE_TOPICS);
    w.array(topics.len());
    for topic in topics {
        w.string(topic.as_ref());
        w.i32(partitions);
        w.i16(1);
        w.array(0);
        w.array(settings.len());
        for (name, value) in settings {
            w.string(name);
            w.string(value);
            w.tags();
        }
        w.tags();
    }
    w.i32(60_000);
    w.i8(0); // validate only
    w.tags();
    w.finish()
}

/// A DeleteTopics request.
pub fn delete_topics(topics: &[String]) -> Vec<u8> {
    let mut w = Writer::request(DELETE_TOPICS);
    w.array(topics.len());
    topics.iter().for_each(|topic| w.string(topic));
    w.i32(60_000);
    w.tags();
    w.finish()
}

/// A Metadata request for one topic, which does not create the topic.
pub fn metadata(topic: &str) -> Vec<u8> {
    let mut w = Writer::request(METADATA);
    w.array(1);
    w.string(topic);
    w.tags();
    w.i8(0);
    w.i8(0);
    w.i8(0);
    w.tags();
    w.finish()
}

/// A ListOffsets request for the offsets at a time in partitions 0 to `partitions` of one topic.
pub fn list_offsets(topic: &str, partitions: i32, time_ms: i64) -> Vec<u8> {
    let mut w = Writer::request(LIST_OFFSETS);
    w.i32(-1);
    w.i8(0);
    w.array(1);
    w.string(topic);
    w.array(partitions as usize);
    for partition in 0..partitions {
        w.i32(partition);
        w.i32(-1);
        w.i64(time_ms);
        w.tags();
    }
    w.tags();
    w.tags();
    w.finish()
}

/// Decodes the response to [`create_topics`] for one topic: its error code and message.
pub fn read_created(response: &[u8]) -> Result<(i16, String), Malformed> {
    let mut r = Reader::response(response)?;
    r.skip(4)?;
    r.expect_array(1)?;
    r.skip_string()?;
    Ok((r.i16()?, r.string()?.unwrap_or_default()))
}

/// Decodes the response to [`create_topics`] for `count` topics: the first error code, or [`NONE`].
pub fn read_all_created(response: &[u8], count: usize) -> Result<i16, Malformed> {
    first_topic_error(response, count, |r| {
        r.skip_string()?; // error message
        r.skip(6)?; // partitions, replication factor
        for _ in 0..r.array()? {
            r.skip_string()?;
            r.skip_string()?;
            r.skip(3)?; // read-only, source, sensitive
            r.skip_tags()?;
        }
        Ok(())
    })
}

/// Decodes the response to [`delete_topics`] for `count` topics: the first error code, or [`NONE`].
pub fn read_all_deleted(response: &[u8], count: usize) -> Result<i16, Malformed> {
    first_topic_error(response, count, |_| Ok(()))
}

/// Decodes the response to [`metadata`]: the number of partitions with a leader.
pub fn read_leaders(response: &[u8]) -> Result<i32, Malformed> {
    let mut r = Reader::response(response)?;
    r.skip(4)?;
    for _ in 0..r.array()? {
        r.skip(4)?;
        r.skip_string()?;
        r.skip(4)?;
        r.skip_string()?;
        r.skip_tags()?;
    }
    r.skip_string()?; // cluster id
    r.skip(4)?; // controller
    r.expect_array(1)?;
    let topic_error = r.i16()?;
    r.skip_string()?;
    r.skip(1)?; // internal
    let mut led = 0;
    for _ in 0..r.array()? {
        let error = r.i16()?;
        r.skip(4)?;
        let leader = r.i32()?;
        r.skip(4)?; // leader epoch
        for _ in 0..3 {
            let nodes = r.array()?;
            r.skip(nodes.checked_mul(4).ok_or(Malformed)?)?;
        }
        r.skip_tags()?;
        led += i32::from(error == NONE && leader >= 0);
    }
    Ok(if topic_error == NONE { led } else { 0 })
}

/// Decodes the response to [`list_offsets`]: `(partition, error code, offset)` for each partition.
pub fn read_listed_offsets(response: &[u8]) -> Result<Vec<(i32, i16, i64)>, Malformed> {
    let mut r = Reader::response(response)?;
    r.skip(4)?;
    r.expect_array(1)?;
    r.skip_string()?;
    let count = r.array()?;
    let mut offsets = Vec::new();
    for _ in 0..count {
        let partition = r.i32()?;
        let error = r.i16()?;
        r.skip(8)?; // timestamp
        let offset = r.i64()?;
        r.skip(4)?; // leader epoch
        r.skip_tags()?;
        offsets.push((partition, error, offset));
    }
    Ok(offsets)
}

/// Reads `count` results that start with a name and an error code. `skip_rest` skips their other fields.
fn first_topic_error(
    response: &[u8],
    count: usize,
    skip_rest: fn(&mut Reader<'_>) -> Result<(), Malformed>,
) -> Result<i16, Malformed> {
    let mut r = Reader::response(response)?;
    r.skip(4)?; // throttle time
    r.expect_array(count)?;
    for _ in 0..count {
        r.skip_string()?;
        let code = r.i16()?;
        if code != NONE {
            return Ok(code);
        }
        skip_rest(&mut r)?;
        r.skip_tags()?;
    }
    Ok(NONE)
}
