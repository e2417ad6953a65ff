//! Collects everything that is wrong with a start, so that the user can correct it all at once.

#[derive(Debug, Default)]
pub struct Findings {
    /// The reasons why the broker does not start.
    pub refusals: Vec<String>,
    pub warnings: Vec<String>,
    /// Faults with which release 0.4.0 started.
    tolerated: Vec<String>,
    is_strict: bool,
}

impl Findings {
    pub(crate) fn refuse(&mut self, reason: String) {
        self.refusals.push(reason);
    }

    pub(crate) fn warn(&mut self, warning: String) {
        self.warnings.push(warning);
    }

    /// Returns the value, or records the error as a refusal.
    pub(crate) fn require<T>(&mut self, result: Result<T, String>) -> Option<T> {
        result.map_err(|reason| self.refuse(reason)).ok()
    }

    /// Records a fault that release 0.4.0 ignored. It is only a warning in a setup that worked with that release.
    pub(crate) fn refuse_if_strict(&mut self, reason: String) {
        if !self.tolerated.contains(&reason) {
            self.tolerated.push(reason);
        }
    }

    /// Notes that this setup uses something that release 0.4.0 lacked.
    pub(crate) fn be_strict(&mut self) {
        self.is_strict = true;
    }

    /// Decides whether the start may go on.
    pub(crate) fn conclude(&mut self) -> bool {
        match self.is_strict || !self.refusals.is_empty() {
            true => self.refusals.append(&mut self.tolerated),
            false => self.warnings.append(&mut self.tolerated),
        }
        self.refusals.is_empty()
    }
}
