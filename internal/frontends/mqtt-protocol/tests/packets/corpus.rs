//! Replays the fuzzer's corpus, and checks the seeds in it.

use ottla_mqtt_protocol::Version;

use crate::{
    checks::{VERSIONS, check_mqtt},
    from_clients::packets,
    values::Values,
};
use ottla_fuzz_checks::corpus::{check_seed, replay};

#[test]
fn packets_of_the_corpus_are_handled() {
    assert!(replay("mqtt", check_mqtt) >= 20, "the corpus is missing");
}

#[test]
fn seeds_exist_for_every_packet() {
    for version in VERSIONS {
        // MQTT 3.1 differs from 3.1.1 only in the first packet.
        let count = if version == Version::V31 { 1 } else { usize::MAX };
        for (bytes, packet) in packets(&mut Values { state: 1, is_small: true }, version).iter().take(count) {
            check_seed("mqtt", &format!("{:?}-v{}", packet.get_type(), version.name()), bytes);
        }
    }
    check_seed("mqtt", "filters", b"# +/+ a/# $s/+ $share/g/a a/b a $s/a a/# / a/b");
}
