//! Collects everything that is wrong with a start, so that the user can correct it all at once.

#[derive(Debug, Default)]
pub struct Findings {
    /// The reasons why the broker does not start.
    pub refusals: Vec<String>,
    pub warnings: Vec<String>,
    /// Doubts about the data directory.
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

    /// Records a doubt about the data directory. It stops a [strict](Self::be_strict) start, and is a warning otherwise.
    pub(crate) fn refuse_if_strict(&mut self, reason: String) {
        if !self.tolerated.contains(&reason) {
            self.tolerated.push(reason);
        }
    }

    /// Notes that the setup is for Bitnami's image, or has a command of its own.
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
