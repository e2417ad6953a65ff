//! The console producer and consumer. They translate their flags for `ottla produce` and `ottla consume`.

pub mod consumer;
mod line_format;
pub mod producer;

use ottla_cli_shared::context::Context;

use crate::connection::set_default;

fn set_client_defaults(context: &mut Context, client_id: &str) {
    set_default(context, "client.id", client_id);
    set_default(context, "allow.auto.create.topics", "true");
}
