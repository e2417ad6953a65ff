//! `kafka-consumer-groups`: its flags, and the choice of the action.

mod delete;
mod describe;
mod list;
mod reset;

use std::collections::BTreeSet;

use ottla_cli::group::Selection;
use ottla_cli_shared::{
    context::{Context, TIMEOUT},
    failure::Exit,
};
use ottla_client::Admin;

use crate::{
    args::{Args, parsed},
    error::{Result, ScriptError},
    output::say,
    script::Script,
};

pub const SCRIPT: Script = Script {
    name: "kafka-consumer-groups",
    class: "ConsumerGroupCommand",
    flags: "--list --describe --delete --reset-offsets --delete-offsets --group= --all-groups --topic= --all-topics \
        --offsets --members --state? --type? --verbose --dry-run --execute --export --to-earliest --to-latest \
        --to-current --to-offset= --to-datetime= --by-duration= --shift-by= --from-file= --timeout= --new-consumer",
    error_prefix: Some("\nError: Executing consumer group command failed due to "),
    run: |args, context| Box::pin(run(args, context)),
};

async fn run(args: &Args, context: &mut Context) -> Result {
    let action = args.one_of("list describe delete reset-offsets delete-offsets")?;
    if !matches!(action, "list" | "describe") {
        args.one_of("group all-groups")?;
        // These look like filters, but limit no change.
        args.refuse_with(action, "state type offsets members")?;
    }
    args.refuse_repeated("to-offset to-datetime by-duration shift-by from-file")?;
    if action == "delete-offsets" {
        args.refuse_repeated("group")?;
    }
    args.refuse_with("delete", "topic")?;
    // Kafka's script would ignore the flag, and delete.
    args.refuse_with("dry-run", "execute delete delete-offsets")?;
    if let Some(limit) = args.number::<u32>("timeout")? {
        context.set_properties([(TIMEOUT.into(), limit.to_string())]);
    }
    match act(&context.admin().await?, action, args).await {
        // Kafka's script ends with 0 after any failure. A health check must still notice a broker that is down.
        Err(ScriptError::Failed(it)) if !matches!(it.failure.exit, Exit::Unreachable | Exit::Usage) => {
            it.report(SCRIPT.error_prefix);
            Ok(())
        }
        other => other,
    }
}

async fn act(admin: &Admin, action: &str, args: &Args) -> Result {
    if action == "list" {
        return list::run(admin, args).await;
    }
    let listed = if args.has("group") { Vec::new() } else { list::consumer_groups(admin).await? };
    let ids = BTreeSet::from_iter(listed.iter().map(|it| it.id.as_str()).chain(args.values("group")));
    let ids = Vec::from_iter(ids);
    let topics: Vec<Selection> =
        args.values("topic").into_iter().map(|it| parsed("topic", it)).collect::<Result<_>>()?;
    match action {
        "describe" => describe::run(admin, ids, args).await,
        "delete" => delete::groups(admin, ids).await,
        "reset-offsets" => reset::run(admin, ids, &topics, args).await,
        _ => {
            let id = args.required("group")?;
            args.required("topic")?;
            delete::offsets(admin, id, &topics).await
        }
    }
}

/// Reports a failure that leaves the exit code at 0.
fn print_error(message: &str) -> Result {
    say!()?;
    say!("Error: {message}")
}
