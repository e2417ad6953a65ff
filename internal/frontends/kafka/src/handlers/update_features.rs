//! UpdateFeatures (57), versions 0 to 2: changes the levels of features. This broker always uses its highest levels, so
//! only requests for these succeed.

use ottla_engine::rules::Operation;
use ottla_protocol::{
    ErrorCode, Str,
    messages::update_features::{
        FeatureUpdateKey, UpdatableFeatureResult, UpdateFeaturesRequest, UpdateFeaturesResponse,
    },
};

use super::features::features;
use crate::{
    context::{Call, Context},
    permissions::DENIED,
    reply::{Reply, RequestError, frame},
};

/// The first version without an outcome for each feature.
const ONE_OUTCOME_FROM: i16 = 2;

pub(crate) fn handle(
    context: &Context,
    call: Call,
    request: UpdateFeaturesRequest,
) -> Result<Reply, RequestError> {
    let mut response = UpdateFeaturesResponse { error_message: None, ..UpdateFeaturesResponse::default() };
    if let Err(denied) = context.check_cluster(Operation::Alter) {
        response.error_code = denied;
        response.error_message = Some(DENIED.into());
        return Ok(Reply::Now(frame(call.correlation_id, call.version, &response)?));
    }
    for update in request.feature_updates {
        let (error_code, error_message) = match refusal(context, &update) {
            None => (ErrorCode::NONE, None),
            Some(why) => (ErrorCode::INVALID_UPDATE_VERSION, Some(Str::from(why))),
        };
        // Since Kafka 4.0, one refusal fails the whole request in every version.
        if response.error_code == ErrorCode::NONE {
            response.error_code = error_code;
            response.error_message = error_message.clone();
        }
        if call.version < ONE_OUTCOME_FROM {
            let feature = update.feature;
            response.results.push(UpdatableFeatureResult {
                feature,
                error_code,
                error_message,
                ..UpdatableFeatureResult::default()
            });
        }
    }
    Ok(Reply::Now(frame(call.correlation_id, call.version, &response)?))
}

/// Why a level cannot change.
fn refusal(context: &Context, update: &FeatureUpdateKey) -> Option<String> {
    let Some(feature) = features(context).into_iter().find(|feature| feature.name == update.feature) else {
        return Some("this broker does not have this feature".into());
    };
    let why = format!("this broker always uses level {} of {}", feature.level, feature.name);
    (update.max_version_level != feature.level).then_some(why)
}
