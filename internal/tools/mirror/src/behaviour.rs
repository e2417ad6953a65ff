//! A topic's role as an ordered topic, a view or a schedule. The mirror and the undelete use it to decide what a copy would lose.

use ottla_cli_shared::lookup::{ORDER_TOPIC, ORDER_VIEW, SCHEDULE_TARGET};
use ottla_client::admin::ConfigDescription;

/// The default describes a plain topic.
#[derive(Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Behaviour {
    /// The view of an ordered topic.
    pub view: Option<String>,
    /// The ordered topic of a view.
    pub viewed: Option<String>,
    /// The topic to which its waiting records go.
    pub schedule_target: Option<String>,
}

impl Behaviour {
    /// The settings that make up a behaviour. Copying one like any other setting would refuse or repeat records.
    pub const SETTINGS: [&str; 3] = [ORDER_VIEW, ORDER_TOPIC, SCHEDULE_TARGET];

    /// `value` looks a setting of the topic up.
    pub fn of<'a>(value: impl Fn(&str) -> Option<&'a str>) -> Self {
        let [view, viewed, schedule_target] =
            Self::SETTINGS.map(|name| value(name).filter(|it| !it.is_empty()).map(String::from));
        Self { view, viewed, schedule_target }
    }

    pub fn described(settings: &ConfigDescription) -> Self {
        Self::of(|name| settings.get(name)?.value.as_deref())
    }

    pub fn is_plain(&self) -> bool {
        *self == Self::default()
    }

    /// Whether it is an ordered topic or a view.
    pub fn has_partner(&self) -> bool {
        self.view.is_some() || self.viewed.is_some()
    }

    /// Says what a copy of this topic lacks. `None` if it lacks nothing.
    pub fn loss(&self, topic: &str, copy: &Self) -> Option<String> {
        let mut lost = Vec::new();
        if let (Some(view), None) = (&self.view, &copy.view) {
            lost.push(format!("its view {view}"));
        }
        if let (Some(ordered), None) = (&self.viewed, &copy.viewed) {
            lost.push(format!("its link to the ordered topic {ordered}"));
        }
        if let (Some(target), None) = (&self.schedule_target, &copy.schedule_target) {
            lost.push(format!("its schedule for {target}"));
        }
        (!lost.is_empty()).then(|| format!("topic {topic} would lose {}", lost.join(" and ")))
    }
}
