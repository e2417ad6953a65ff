//! The effects of one step of a state machine.

/// Identifies a waiting request. The caller chooses the number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Token(pub u64);

/// The effects of one step. The caller first stores all `changes` in one transaction, after those of earlier
/// steps of the group. Then it sends the `answers`, never before.
///
/// If storing fails, the caller drops the group, refuses the answers, and restores the group from storage. So
/// a state machine never has to undo a step.
#[derive(Debug, PartialEq)]
pub struct Effects<C, A> {
    /// The changes to store.
    pub changes: Vec<C>,
    /// The answers to send after that, each with its request.
    pub answers: Vec<(Token, A)>,
}

impl<C, A> Effects<C, A> {
    pub fn answer(&mut self, token: Token, answer: A) {
        self.answers.push((token, answer));
    }

    pub fn change(&mut self, change: C) {
        self.changes.push(change);
    }
}

impl<C, A> Default for Effects<C, A> {
    fn default() -> Self {
        Self { changes: Vec::new(), answers: Vec::new() }
    }
}
