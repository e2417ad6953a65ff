//! A change of settings fails if another broker's came first. A broker that is nearer to the database would win each time.
//!
//! So a broker whose change has failed leaves a row `waits:NODE` in the table `counter`, with the time. For two seconds, the changes
//! of brokers that have not waited as long fail too.

use ottla_storage::StateStoreError;

use super::{
    Postgres,
    connection::{Sql, sql},
};

/// A condition that holds if no other broker has waited longer. The statement must run in [`Postgres::change_in_turn`].
macro_rules! has_turn {
    () => {
        "NOT EXISTS (SELECT FROM counter other, counter mine
                     WHERE other.name LIKE 'waits:%' AND mine.name = current_setting('ottla.waiter') AND other.value < mine.value)"
    };
}
pub(super) use has_turn;

impl Postgres {
    /// Runs statements of which the last one returns a row if the change was made.
    pub(super) async fn change_in_turn(&self, statements: Vec<Sql>) -> Result<bool, StateStoreError> {
        let name = format!("waits:{}", self.0.node_id);
        let wait = [
            sql!(
                "SELECT pg_advisory_xact_lock(current_setting('ottla.locks')::int, 1), set_config('ottla.waiter', $1, true)",
                name.clone()
            ),
            sql!(
                "DELETE FROM counter WHERE name LIKE 'waits:%' AND abs(extract(epoch FROM clock_timestamp()) * 1e6 - value) > 2e6"
            ),
            sql!(
                "INSERT INTO counter VALUES ($1, extract(epoch FROM clock_timestamp()) * 1e6) ON CONFLICT DO NOTHING",
                name.clone()
            ),
        ];
        let is_made = !self.write(wait.into_iter().chain(statements).collect()).await?.is_empty();
        if is_made {
            self.change(vec![sql!("DELETE FROM counter WHERE name = $1", name)]).await?;
        }
        Ok(is_made)
    }
}
