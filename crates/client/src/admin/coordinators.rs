//! Finding the coordinators of many groups or transactional ids.

use ottla_protocol::messages::find_coordinator::{FindCoordinatorRequest, FindCoordinatorResponse};

use super::{
    check,
    split_request::{Answers, SplitRequest},
};
use crate::{coordinator::KeyType, error::Error};

/// All keys of a call have the same type.
pub(super) struct FindCoordinator;

impl SplitRequest for FindCoordinator {
    type Key = String;
    type Question = KeyType;
    type Request = FindCoordinatorRequest;
    type Answer = i32;

    const VERSION_MIN: i16 = 0;
    // KIP-699, Kafka 3.0.
    const SEVERAL_FROM: Option<i16> = Some(4);
    // Even with ids of 32 KiB, a request fits into Ottla's smallest budget.
    const PART_MAX: usize = 200;

    fn name(key: &String) -> String {
        format!("the coordinator of {key}")
    }

    fn request(part: &[(&String, &KeyType)]) -> FindCoordinatorRequest {
        if let [(key, key_type)] = part {
            return key_type.request(key);
        }
        let coordinator_keys = part.iter().map(|(key, _)| key.as_str().into()).collect();
        FindCoordinatorRequest { coordinator_keys, key_type: *part[0].1 as i8, ..Default::default() }
    }

    fn answers(told: FindCoordinatorResponse, part: &[(&String, &KeyType)]) -> Result<Answers<Self>, Error> {
        let answer = |key: &str, code, reason: Option<&str>, node| {
            let doing = || format!("finding the coordinator of {}", part[0].1.name(key));
            (key.to_owned(), check(code, reason, doing).map(|()| node))
        };
        if let [(key, _)] = part {
            return Ok(vec![answer(key, told.error_code, told.error_message.as_deref(), told.node_id)]);
        }
        let found = told.coordinators.iter();
        Ok(found.map(|it| answer(&it.key, it.error_code, it.error_message.as_deref(), it.node_id)).collect())
    }
}
