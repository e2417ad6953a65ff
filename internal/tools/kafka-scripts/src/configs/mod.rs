//! `kafka-configs`: its flags. `resources` handles topics, brokers and groups, and `clients` quotas and passwords.

mod clients;
mod entity;
mod resources;

use ottla_cli_shared::context::Context;

use self::entity::{Entity, Name};
use crate::{
    args::Args,
    error::{Result, usage},
    output::say,
    script::Script,
    settings,
};

pub const SCRIPT: Script = Script {
    name: "kafka-configs",
    class: "ConfigCommand",
    flags: "--describe --alter --all --add-config= --add-config-file= --delete-config= --entity-type= --entity-name= \
        --entity-default --topic= --broker= --broker-defaults --group= --user= --user-defaults --client= \
        --client-defaults --ip= --ip-defaults --force",
    error_prefix: None,
    run: |args, context| Box::pin(run(args, context)),
};

async fn run(args: &Args, context: &Context) -> Result {
    let action = args.one_of("describe alter")?;
    args.refuse_with("describe", "add-config add-config-file delete-config")?;
    let entities = entity::of_flags(args)?;
    if action == "alter" {
        return alter(&entities, args, context).await;
    }
    let admin = &context.admin().await?;
    match entities[0].kind.has_quotas() {
        true => clients::describe(admin, &entities).await,
        false => resources::describe(admin, entities[0], args.has("all")).await,
    }
}

async fn alter(entities: &[Entity<'_>], args: &Args, context: &Context) -> Result {
    args.refuse_with("add-config", "add-config-file")?;
    if entities.iter().any(|it| it.name == Name::Any) {
        return Err(usage("--alter needs --entity-name or --entity-default for each entity type"));
    }
    let set = match args.value("add-config-file") {
        Some(path) => settings::of_file(path)?,
        None => settings::of_list(&args.values("add-config").join(","))?,
    };
    let unset =
        Vec::from_iter(args.values("delete-config").into_iter().flat_map(|it| it.split(',')).map(str::trim));
    if set.is_empty() && unset.is_empty() {
        return Err(usage("--alter needs --add-config, --add-config-file or --delete-config"));
    }
    let admin = &context.admin().await?;
    let Entity { kind, name } = entities[0];
    match kind.has_quotas() {
        true => clients::alter(admin, entities, &set, &unset).await?,
        false => resources::alter(admin, entities[0], &set, &unset).await?,
    }
    match name {
        Name::Given(name) => say!("Completed updating config for {} {name}.", kind.word()),
        _ => say!("Completed updating default config for {}s in the cluster.", kind.word()),
    }
}
