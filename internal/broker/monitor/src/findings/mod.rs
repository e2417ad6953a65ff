//! The findings for the console: the conditions of all brokers, and the groups that are behind.
//!
//! | module | contents |
//! |---|---|
//! | `item` | a finding as the console shows it, and the list of one broker |
//! | `own`, `merged` | makes the list of this broker; joins those of all brokers |

mod item;
mod merged;
mod own;

use ottla_engine::conditions::{ShownCase, size_of_case};
use ottla_health::Finding;
use serde_json::Value;
use tokio::time::timeout;

pub use self::item::BrokerFindings;
use self::own::{Elsewhere, Shared};
use crate::{
    Monitor, Visible,
    answers::{Answers, Missing},
    lag::LAG_TIMEOUT,
};

impl Monitor {
    /// This broker's part of the findings. `flags` lead the suggested commands to the broker.
    pub async fn own_findings(&self, visible: Visible<'_>, flags: &str) -> BrokerFindings {
        self.broker.condition_checks().measure().await;
        own::report(self, Shared::Omit, visible, flags)
    }

    /// The findings of all brokers. `asking` gets the parts of the others.
    pub async fn findings(
        &self,
        visible: Visible<'_>,
        flags: &str,
        asking: impl Future<Output = Answers<BrokerFindings>>,
    ) -> Value {
        let (survey, (), others) = tokio::join!(
            timeout(LAG_TIMEOUT, self.survey()),
            self.broker.condition_checks().measure(),
            asking
        );
        let lag = survey.ok().map(|it| it.lag);
        // One finding explains all gaps of a broker that is out of touch.
        let silent =
            if self.broker.ownership().is_in_touch() { &others.missing } else { &Missing::default() };
        let groups = lag.as_ref().map_or(&[][..], |it| &it.groups);
        let elsewhere = Elsewhere::ask(self, groups, &others).await;
        let own = own::report(self, Shared::Include(lag.as_deref(), &elsewhere), visible, flags);
        merged::findings(&own, &others.parts, silent, groups)
    }
}

/// The finding of a case. `template` has the texts of its cause.
pub(crate) fn finding_of(template: &Finding, case: &ShownCase, command_flags: &str) -> Finding {
    Finding {
        subject: case.subject.clone(),
        detail: case.detail.clone(),
        command: case.command.as_ref().map(|it| it.with_flags(command_flags)),
        size: size_of_case(case),
        ..template.clone()
    }
}
