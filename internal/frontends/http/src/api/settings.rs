//! The settings of the broker, and the JSON of all settings. The engine's descriptions never contain a secret.

use std::collections::BTreeMap;

use ottla_engine::{
    rules::{Operation, ResourceKind},
    settings::{
        BROKER, BrokerSettings, Brokers, Described, Setting, SettingChange, SettingChanges, Source,
        describe_broker,
    },
};
use ottla_text::units;
use serde::Deserialize;
use serde_json::{Value, json, value::RawValue};

use super::{
    complete,
    deletion_plan::{self, Confirm},
    done,
};
use crate::{
    reply::{Answer, Error, Reply},
    request::{CLUSTER, Request, parse_json},
};

/// Settings in a request. A value is text, a number, a boolean, or `null` for the default.
#[derive(Default, Deserialize)]
pub(super) struct NewSettings(BTreeMap<String, Option<Box<RawValue>>>);

impl NewSettings {
    /// The values without units.
    pub(super) fn texts(&self) -> Result<Vec<(String, Option<String>)>, Error> {
        let text = |name: &str, raw: &RawValue| {
            let text: String = parse_json(raw.get().as_bytes()).unwrap_or_else(|_| raw.get().to_owned());
            units::plain(name, &text)
                .map(String::from)
                .map_err(|demand| Error::invalid(format!("{name} {demand}")))
        };
        self.0
            .iter()
            .map(|(name, value)| Ok((name.clone(), value.as_deref().map(|raw| text(name, raw)).transpose()?)))
            .collect()
    }

    pub(super) fn changes(&self) -> Result<SettingChanges, Error> {
        let change =
            |(name, text): (_, Option<_>)| (name, text.map_or(SettingChange::Reset, SettingChange::Set));
        Ok(SettingChanges::Some(self.texts()?.into_iter().map(change).collect()))
    }

    pub(super) fn names(&self) -> Vec<&String> {
        self.0.keys().collect()
    }

    fn only_resets(&self) -> Option<Self> {
        let resets = self.0.iter().filter(|(_, value)| value.is_none()).map(|(name, _)| (name.clone(), None));
        Some(Self(resets.collect())).filter(|it| !it.0.is_empty())
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Change {
    settings: NewSettings,
    /// The values apply to each broker that has none of its own.
    #[serde(default)]
    all_brokers: bool,
    #[serde(default)]
    dry_run: bool,
    #[serde(default)]
    confirm: Confirm,
}

pub(crate) async fn list(request: Request) -> Answer {
    request.check(Operation::DescribeConfigs, ResourceKind::Cluster, CLUSTER)?;
    let settings = request.broker().settings();
    match request.query.value("all_brokers")? {
        Some(true) => Ok(of_broker(&settings.with_own(&BTreeMap::new()))),
        _ => Ok(of_broker(&settings)),
    }
}

pub(crate) async fn change(request: Request) -> Answer {
    request.check(Operation::AlterConfigs, ResourceKind::Cluster, CLUSTER)?;
    let Change { settings, all_brokers, dry_run, confirm } = parse_json(&request.body)?;
    let whose = if all_brokers { Brokers::All } else { Brokers::This };
    // A single broker shares nothing, so a reset must not leave a value for all brokers in effect.
    let resets_both = !all_brokers && !request.broker().capabilities().moves_shards;
    if dry_run || confirm.needs_plan() {
        let changes = settings.changes()?;
        request.broker().controller().alter_broker(whose, changes.clone(), true).await?;
        let mut steps = vec![(whose, changes)];
        if let Some(resets) = settings.only_resets().filter(|_| resets_both) {
            steps.push((Brokers::All, resets.changes()?));
        }
        let plan = deletion_plan::of_broker(&request, &steps).await?;
        if dry_run {
            return Ok(Reply::json(&deletion_plan::to_json(&plan)));
        }
        if let Some(refusal) = confirm.refusal(plan) {
            return Ok(refusal);
        }
    }
    complete(Box::pin(async move {
        let requester = request.requester();
        let controller = request.broker().controller();
        requester.alter_broker(controller, whose, settings.changes()?, false).await?;
        request.audit("changed settings", &(format_args!("Broker({whose:?})"), settings.names()));
        if let Some(resets) = settings.only_resets().filter(|_| resets_both) {
            requester.alter_broker(controller, Brokers::All, resets.changes()?, false).await?;
        }
        done()
    }))
    .await?
}

/// A setting of this table as JSON.
pub(super) fn item(table: &'static [Setting], setting: &Described) -> Value {
    let source = match setting.source {
        Source::DefaultConfig => "default",
        Source::StaticBrokerConfig => "start",
        Source::DynamicBrokerConfig | Source::DynamicDefaultBrokerConfig => "broker",
        Source::DynamicTopicConfig => "topic",
        Source::GroupConfig => "group",
        Source::ClientMetricsConfig => "subscription",
    };
    json!({
        "name": setting.name,
        "value": setting.value,
        "default": Setting::find(table, setting.name).and_then(|it| it.default),
        "source": source,
        "all_brokers": matches!(setting.source, Source::DynamicDefaultBrokerConfig),
        "doc": setting.documentation,
        "dynamic": !setting.read_only,
        "secret": setting.sensitive,
    })
}

fn of_broker(settings: &BrokerSettings) -> Reply {
    Reply::json(&json!({ "items": Value::from_iter(describe_broker(settings).map(|it| item(BROKER, &it))) }))
}
