//! `ottla quota`: the limits of users, clients and addresses.

use ottla_client::admin::{QuotaChanges, QuotaEntity, QuotaName};

use crate::{
    config,
    context::{Context, setting},
    failure::{Failure, Result},
    table::{Cell, Table, row},
};

const HELP: &str = "\
The quotas of users and client ids are producer_byte_rate, consumer_byte_rate, request_percentage, \
controller_mutation_rate and mqtt_message_rate. The quota of an address is connection_creation_rate.";

/// The subcommands of `ottla quota`.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// List quotas
    List(Clients),
    /// Set quotas
    #[command(after_help = HELP)]
    Set {
        #[command(flatten)]
        clients: Clients,
        /// The quotas with their new values. Byte rates may have units, as in producer_byte_rate=1MiB
        #[arg(value_name = "NAME=VALUE", required = true, value_parser = quota)]
        quotas: Vec<(String, f64)>,
    },
    /// Remove quotas
    #[command(after_help = HELP)]
    Unset {
        #[command(flatten)]
        clients: Clients,
        /// The quotas
        #[arg(value_name = "NAME", required = true)]
        names: Vec<String>,
    },
}

/// The clients that a quota applies to.
#[derive(Debug, Default, clap::Args)]
pub struct Clients {
    /// This user
    #[arg(long, short, value_name = "NAME")]
    pub(crate) user: Option<String>,
    /// Each user that has no quota of its own
    #[arg(long, conflicts_with = "user")]
    pub(crate) default_user: bool,
    /// This client id
    #[arg(long, value_name = "ID")]
    pub(crate) client_id: Option<String>,
    /// Each client id that has no quota of its own
    #[arg(long, conflicts_with = "client_id")]
    pub(crate) default_client_id: bool,
    /// This IP address
    #[arg(long)]
    pub(crate) ip: Option<String>,
    /// Each address that has no quota of its own
    #[arg(long, conflicts_with = "ip")]
    pub(crate) default_ip: bool,
}

impl Clients {
    pub(crate) fn entity(self) -> QuotaEntity {
        let name = |name: Option<String>, is_default: bool| {
            name.map(QuotaName::Named).or(is_default.then_some(QuotaName::Default)).into_iter()
        };
        let entity = name(self.user, self.default_user).fold(QuotaEntity::new(), QuotaEntity::user);
        let entity = name(self.client_id, self.default_client_id).fold(entity, QuotaEntity::client_id);
        name(self.ip, self.default_ip).fold(entity, QuotaEntity::ip)
    }
}

/// Fails if a quota for these names would match nobody.
pub(crate) fn check_names(entity: &QuotaEntity) -> Result {
    for kind in ["user", "client-id"] {
        if let Some(QuotaName::Named(name)) = entity.names.get(kind) {
            ottla_security::QuotaEntity::check_name(name).map_err(Failure::usage)?;
        }
    }
    Ok(())
}

/// Runs a subcommand.
pub async fn run(command: Command, context: &Context) -> Result {
    let (entity, set, unset) = match command {
        Command::List(clients) => return list(clients.entity(), context).await,
        Command::Set { clients, quotas } => {
            let entity = clients.entity();
            check_names(&entity)?;
            (entity, quotas, Vec::new())
        }
        Command::Unset { clients, names } => (clients.entity(), Vec::new(), names),
    };
    if entity.names.is_empty() {
        return Err(Failure::usage(
            "name the clients with --user, --client-id, --ip, or one of their defaults",
        ));
    }
    let changes =
        set.iter().fold(QuotaChanges::of(entity), |changes, (name, value)| changes.set(name, *value));
    let changes = unset.iter().fold(changes, QuotaChanges::delete);
    context.admin().await?.alter_quotas([changes]).await?.remove(0).1.map_err(|error| {
        match error.code_name() {
            Some("INVALID_REQUEST") => Failure::usage(error).hint(HELP),
            _ => error.into(),
        }
    })?;
    let rows = set
        .into_iter()
        .map(|(name, value)| row![name, value])
        .chain(unset.iter().map(|it| row![it, Cell::None]));
    config::print_changes(&Table::of(&["quota", "value"], rows), &unset, context)
}

async fn list(filter: QuotaEntity, context: &Context) -> Result {
    let mut quotas = context.admin().await?.describe_quotas(filter).await?;
    quotas.sort_by(|one, other| one.entity.cmp(&other.entity));
    let mut table = Table::new(&["user", "client_id", "ip", "quota", "value"]);
    for quota in &quotas {
        let name = |kind| {
            quota.entity.names.get(kind).map(|name| match name {
                QuotaName::Default => "<default>",
                QuotaName::Named(name) => name,
            })
        };
        for (key, value) in &quota.values {
            table.push(row![name("user"), name("client-id"), name("ip"), key, *value]);
        }
    }
    context.print_or(&table, "No quota matches.")
}

pub(crate) fn quota(text: &str) -> Result<(String, f64), String> {
    let (name, value) = setting(text)?;
    let value = value.parse().ok().filter(|it: &f64| it.is_finite() && *it > 0.0);
    Ok((name, value.ok_or("the value must be a positive number, such as 1000000 or 1e6")?))
}
