//! Divides the producers' memory budget, so that brokers and topics that take no records leave space for the others.
//! The bytes for one broker form an *account*, and so do the bytes for the stalled partitions of one topic.
//!
//! An account may grow only while it would hold no more than what is free before. If the accounts of k dead brokers
//! grow at the same time, each ends up with as much as is free: 1/(k+1) of the budget. If they grow one after
//! the other, each takes half of what is free. The accounts even out as the records of the first ones expire.
//!
//! An account that holds less than a batch may always take one more batch if there is space. Otherwise a large
//! batch could wait forever.
//!
//! In a cluster that never had more than one broker, that broker's account may hold seven eighths. The rest is
//! for records whose topics are not known yet, and for another broker that appears while the first is dead.
//!
//! Thousands of topics can stall together, so their accounts must also leave a fixed part of the budget free.

use std::collections::HashMap;

/// The account of the only broker may hold this many times as much as is free.
const ONLY_BROKER: usize = 7;
/// Stalled topics leave a quarter of the budget free.
const STALLED_LEAVE_ONE_IN: usize = 4;
/// For its first batch, a stalled topic may go further. It needs that batch to find out that it has recovered.
const FIRST_BATCH_LEAVES_ONE_IN: usize = 16;

/// Which account bytes belong to.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(crate) enum Account {
    /// Records of partitions that this broker leads.
    Broker(i32),
    /// Records for a missing topic, or for partitions that have no leader or that their leader refuses. The
    /// number is a hash of the topic's name.
    Stalled(u32),
    /// Records for topics about which brokers have not answered yet.
    NewTopics,
}

/// A budget of bytes shared by many accounts.
#[derive(Clone, Debug)]
pub(crate) struct Accounts {
    total: usize,
    held: HashMap<Account, usize>,
    held_by_all: usize,
    /// The largest number of brokers that the cluster has had at the same time.
    brokers: usize,
}

impl Accounts {
    /// An empty budget of `total` bytes.
    pub(crate) fn new(total: usize) -> Self {
        Self { total, held: HashMap::new(), held_by_all: 0, brokers: 0 }
    }

    /// Reports the current number of brokers. The limit does not grow again when brokers disappear, because
    /// they may come back and need space.
    pub(crate) fn set_brokers(&mut self, brokers: usize) {
        self.brokers = self.brokers.max(brokers);
    }

    /// Changes the size of the budget. If more than that is in use, nothing is free until enough is given
    /// back.
    pub(crate) fn set_total(&mut self, total: usize) {
        self.total = total;
    }

    /// Whether an account may take more bytes now. `batch` is the largest size of a batch.
    pub(crate) fn may_take(&self, account: Account, bytes: usize, batch: usize) -> bool {
        let free = self.free();
        let would_hold = self.held(account).saturating_add(bytes);
        let is_only_broker = self.brokers == 1 && matches!(account, Account::Broker(_));
        let may_hold =
            if is_only_broker { free.saturating_sub(bytes).saturating_mul(ONLY_BROKER) } else { free };
        let must_leave = match account {
            Account::Stalled(_) if self.held_by_all == 0 => 0,
            Account::Stalled(_) if would_hold <= batch => self.total / FIRST_BATCH_LEAVES_ONE_IN,
            Account::Stalled(_) => self.total / STALLED_LEAVE_ONE_IN,
            Account::Broker(_) | Account::NewTopics => 0,
        };
        bytes.saturating_add(must_leave) <= free && (would_hold <= may_hold || would_hold <= batch)
    }

    /// Takes bytes for an account if it may have them now.
    #[must_use]
    pub(crate) fn try_take(&mut self, account: Account, bytes: usize, batch: usize) -> bool {
        let may = self.may_take(account, bytes, batch);
        if may {
            self.take(account, bytes);
        }
        may
    }

    /// Takes bytes for an account without checking the limits.
    pub(crate) fn take(&mut self, account: Account, bytes: usize) {
        self.held_by_all += bytes;
        self.change(account, |held| held + bytes);
    }

    /// Whether an account could ever take this many bytes. If not, the caller should not wait.
    pub(crate) fn could_take(&self, bytes: usize, batch: usize) -> bool {
        bytes <= self.total / 2 || bytes <= batch.min(self.total)
    }

    /// Returns bytes of an account to the budget.
    pub(crate) fn give_back(&mut self, account: Account, bytes: usize) {
        debug_assert!(bytes <= self.held(account), "{account:?} gives back more than it holds");
        let bytes = bytes.min(self.held(account));
        self.change(account, |held| held - bytes);
        self.held_by_all -= bytes;
    }

    /// Moves the bytes of a partition to another account.
    pub(crate) fn move_bytes(&mut self, from: Account, to: Account, bytes: usize) {
        let bytes = bytes.min(self.held(from));
        self.change(from, |held| held - bytes);
        self.change(to, |held| held + bytes);
    }

    /// The bytes in an account.
    pub(crate) fn held(&self, account: Account) -> usize {
        self.held.get(&account).copied().unwrap_or_default()
    }

    /// The bytes in all accounts.
    pub(crate) fn held_by_all(&self) -> usize {
        self.held_by_all
    }

    /// The bytes in no account.
    pub(crate) fn free(&self) -> usize {
        self.total.saturating_sub(self.held_by_all)
    }

    /// Removes empty accounts, so that the map does not grow as brokers come and go.
    fn change(&mut self, account: Account, change: impl FnOnce(usize) -> usize) {
        match change(self.held(account)) {
            0 => drop(self.held.remove(&account)),
            held => drop(self.held.insert(account, held)),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const MIB: usize = 1 << 20;
    const BATCH: usize = 64 << 10;

    fn fill(accounts: &mut Accounts, account: Account, bytes: usize) {
        while accounts.try_take(account, bytes, BATCH) {}
    }

    #[test]
    fn the_account_of_a_dead_broker_takes_half_of_the_free_memory() {
        let mut accounts = Accounts::new(64 * MIB);
        for dead in 0..6 {
            assert!(accounts.free() >= ((64 * MIB) >> dead) - 1000 * dead, "{dead}: {}", accounts.free());
            fill(&mut accounts, Account::Broker(dead as i32), 1000);
        }
        assert!(accounts.try_take(Account::Broker(99), BATCH, BATCH));
    }

    #[test]
    fn accounts_of_dead_brokers_that_grow_together_leave_an_equal_share() {
        for dead in 1..10_usize {
            let mut accounts = Accounts::new(64 * MIB);
            while (0..dead)
                .filter(|broker| accounts.try_take(Account::Broker(*broker as i32), 1000, BATCH))
                .count()
                > 0
            {}
            let share = 64 * MIB / (dead + 1);
            assert!(accounts.free().abs_diff(share) <= 1000 * dead, "{dead}: {} is free", accounts.free());
        }
    }

    #[test]
    fn any_number_of_stalled_topics_leaves_memory_for_the_others() {
        let mut accounts = Accounts::new(64 * MIB);
        fill(&mut accounts, Account::Stalled(0), 1000);
        assert!(accounts.free().abs_diff(32 * MIB) <= 1000);
        (1..20).for_each(|topic| fill(&mut accounts, Account::Stalled(topic), 1000));
        assert!(accounts.free() >= 16 * MIB - 20 * BATCH, "{}", accounts.free());
        (20..2000).for_each(|topic| fill(&mut accounts, Account::Stalled(topic), 1000));
        assert!(accounts.free() >= 4 * MIB, "{}", accounts.free());
        assert!(accounts.try_take(Account::Broker(1), MIB, BATCH));
        assert!(accounts.try_take(Account::NewTopics, MIB, BATCH));
    }

    #[test]
    fn a_single_broker_may_use_nearly_the_whole_budget() {
        let mut accounts = Accounts::new(64 * MIB);
        accounts.set_brokers(1);
        fill(&mut accounts, Account::Broker(1), 1000);
        assert!(accounts.held(Account::Broker(1)).abs_diff(56 * MIB) <= 1000);
        assert!(accounts.try_take(Account::NewTopics, BATCH, BATCH), "new topics have room");
        accounts.set_brokers(2);
        fill(&mut accounts, Account::Broker(2), 1000);
        let held = accounts.held(Account::Broker(2));
        assert!(
            held >= 4 * MIB - BATCH,
            "a broker that appears after the first has died may use only {held} bytes"
        );
        accounts = Accounts::new(64 * MIB);
        accounts.set_brokers(2);
        accounts.set_brokers(1);
        fill(&mut accounts, Account::Broker(1), 1000);
        assert!(accounts.held(Account::Broker(1)).abs_diff(32 * MIB) <= 1000, "the other may come back");
    }

    #[test]
    fn a_batch_is_always_allowed_while_there_is_space() {
        let mut accounts = Accounts::new(3 * BATCH);
        assert!(
            accounts.try_take(Account::NewTopics, BATCH, BATCH)
                && accounts.try_take(Account::NewTopics, BATCH / 2, BATCH)
        );
        assert!(!accounts.try_take(Account::NewTopics, BATCH, BATCH), "it would hold more than is free");
        assert!(accounts.try_take(Account::Broker(1), BATCH, BATCH));
        assert!(!accounts.try_take(Account::Broker(2), BATCH, BATCH), "there is no room");
        accounts.give_back(Account::NewTopics, BATCH);
        assert!(accounts.try_take(Account::Broker(2), BATCH, BATCH));
    }

    #[test]
    fn records_that_can_never_fit_are_detected() {
        let accounts = Accounts::new(10 * BATCH);
        assert!(accounts.could_take(5 * BATCH, BATCH) && !accounts.could_take(5 * BATCH + 1, BATCH));
        assert!(
            Accounts::new(BATCH).could_take(BATCH, BATCH)
                && !Accounts::new(BATCH).could_take(2 * BATCH, 2 * BATCH)
        );
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn the_bytes_of_all_accounts_add_up(actions in prop::collection::vec((0..4, -1..5, -1..5, 0..20_000_usize), 1..200)) {
            let mut accounts = Accounts::new(100_000);
            let account = |number: i32| if number < 0 { Account::NewTopics } else { Account::Broker(number) };
            for (action, one, other, bytes) in actions {
                let (one, other) = (account(one), account(other));
                match action {
                    0 | 1 => {
                        let held = accounts.held(one);
                        let free = accounts.free();
                        let taken = accounts.try_take(one, bytes, 10_000);
                        prop_assert_eq!(accounts.held(one), held + if taken { bytes } else { 0 });
                        prop_assert!(!taken || held + bytes <= free.max(10_000) && accounts.could_take(bytes, 10_000));
                    }
                    2 => accounts.give_back(one, bytes.min(accounts.held(one))),
                    _ => accounts.move_bytes(one, other, bytes),
                }
                let held: usize = (-1..5).map(|number| accounts.held(account(number))).sum();
                prop_assert_eq!(held + accounts.free(), 100_000);
                prop_assert!((-1..5).all(|number| accounts.held(account(number)) > 0 || !accounts.held.contains_key(&account(number))));
            }
        }
    }
}
