//! SaslHandshake (17), versions 0 and 1: the client chooses a SASL mechanism. After version 0, its messages come without
//! requests around them.

use ottla_protocol::{
    ErrorCode,
    messages::sasl_handshake::{SaslHandshakeRequest, SaslHandshakeResponse},
};

use crate::{
    context::{Call, Context},
    reply::{Reply, RequestError, frame},
};

pub(crate) fn handle(
    context: &Context,
    call: Call,
    request: &SaslHandshakeRequest,
) -> Result<Reply, RequestError> {
    let begun = context.session.begin(&request.mechanism, call.version == 0);
    let response = SaslHandshakeResponse {
        error_code: begun.err().unwrap_or(ErrorCode::NONE),
        mechanisms: context.session.mechanisms().iter().map(|mechanism| mechanism.name().into()).collect(),
        ..SaslHandshakeResponse::default()
    };
    Ok(Reply::Now(frame(call.correlation_id, call.version, &response)?))
}
