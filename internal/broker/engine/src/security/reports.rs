//! Keeps the conditions about permissions and about secured data up to date.

use ottla_health::catalogue::{ACL_NEVER_MATCHES, SECURED_DATA_OPEN};
use ottla_storage::{AccessMark, IfMarked, StateStoreError, conditions::Case};

use super::{Openness, Security};

/// Each change of permissions describes at most so many flaws again.
const FLAWS_MAX: usize = 200;

impl Security {
    /// Notes that the broker serves everyone, and reports it if the data was secured.
    pub fn note_open(&self, mark: Option<AccessMark>) {
        *self.openness.write() = Openness::Open(mark);
        self.report_openness();
    }

    /// Reports the effects of the changes that other brokers have made.
    pub(crate) async fn report_followed_security(&self) -> Result<(), StateStoreError> {
        self.report_acls();
        if matches!(*self.openness.read(), Openness::Open(_)) {
            self.note_open(self.env.storage.security().access_mark().await?);
        }
        Ok(())
    }

    /// Marks the data before an open broker stores its first user. Otherwise it would look like secured data of an older version.
    pub(super) async fn prepare_first_user(&self) -> Result<(), StateStoreError> {
        let is_unmarked = matches!(*self.openness.read(), Openness::Open(None));
        if is_unmarked && self.users.read().is_empty() && self.acls.read().is_empty() {
            self.env.storage.security().mark_access(AccessMark::Open, IfMarked::Keep).await?;
            self.note_open(Some(AccessMark::Open));
        }
        Ok(())
    }

    pub(crate) fn report_acls(&self) {
        if self.checks_permissions() {
            let acls = self.acls.read();
            let flaws = acls.flaws().iter().take(FLAWS_MAX);
            let cases = flaws.map(|(acl, flaw)| Case::new(&acl.to_string(), flaw)).collect();
            self.env.conditions.set(&ACL_NEVER_MATCHES, cases);
        }
    }

    fn report_openness(&self) {
        let Openness::Open(mark) = self.openness.read().clone() else { return };
        let evidence = match mark {
            Some(AccessMark::Secured { .. }) => Some("the data is marked as secured"),
            None if !self.checks_permissions() && !self.acls.read().is_empty() => {
                Some("the data has permissions (ACLs), which the broker does not check")
            }
            _ => None,
        };
        self.env.conditions.set(&SECURED_DATA_OPEN, Vec::from_iter(evidence.map(|it| Case::of_broker(&it))));
    }
}
