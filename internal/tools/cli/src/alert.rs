//! `ottla alert`. The brokers send the alerts, and only their configuration has the URLs.

use ottla_operator::{AlertTest, OperatorCall};

use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    operator,
    table::{Table, row},
    terminal,
};

/// The subcommands of `ottla alert`.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Make each broker send a message to its alert.url, and call its alert.heartbeat.url
    Test,
}

pub async fn run(Command::Test: Command, context: &Context) -> Result {
    let admin = &context.admin().await?;
    let mut table = Table::new(&["broker", "setting"]);
    for broker in operator::brokers(admin).await? {
        let answer = operator::call(admin, broker, &OperatorCall::TestAlerts).await;
        let outcomes = answer.map_err(|failure| match failure.within(&format!("broker {broker}")) {
            it if it.exit == Exit::NotFound => {
                it.hint("Add the setting to the broker's configuration, and restart it.")
            }
            it => it,
        });
        let Some(outcomes) = context.check::<Vec<AlertTest>>(outcomes) else { continue };
        if outcomes.iter().all(|it| it.setting != "alert.url") {
            terminal::note(&format!("warning: broker {broker} has no alert.url, so it sends no messages."));
        }
        for AlertTest { setting, error, warnings } in outcomes {
            warnings.iter().for_each(|it| terminal::note(&format!("warning: broker {broker}: {it}")));
            match error {
                Some(error) => {
                    context.fail(Failure::other(format!("broker {broker} cannot use its {setting}: {error}")))
                }
                None => table.push(row![broker, setting]),
            }
        }
    }
    context.print_changes(&table, |row| format!("Broker {} has reached its {}.", row[0], row[1]))
}
