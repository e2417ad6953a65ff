//! Compares a file with a cluster. It changes nothing, and asks only about the kinds of object that the file has.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, stream};
use ottla_cli_shared::acl_warnings::MIRROR_NOTES;
use ottla_client::{
    Admin, ErrorKind,
    admin::{
        Acl, AclFilter, AclOperation, AclPermission, AclResourceType, ConfigChanges, ConfigDescription,
        ConfigResource, NewTopic, QuotaChanges, QuotaEntity, TopicDescription, UserDescription,
    },
};

use super::{
    document::Lines,
    file::{Queue, Quota, Setup, Topic, User, canonical},
    settings::{self, DESCRIPTIONS_MAX, Settings, Wanted},
    sources::Sources,
    step::{Action, Change, Request, Stage, Step},
};
use crate::{
    acl,
    context::Context,
    failure::{Exit, Failure, Result},
    lookup::{self, ORDER_VIEW},
    queue::create::{LETTERS_AT_RISK, LETTERS_TOPIC, choose_letters, warn_of_compaction},
    quota,
    terminal::note,
    user::{MECHANISMS, check_new_user, try_password},
};

const LOGINS_IN_FLIGHT_MAX: usize = 4;
const OWN_USER: &str = "you log in as this user";
const TAKES_OVER: &str = "it takes over the permissions of a token or a certificate with this name";

/// Reports conflicts between the file and the cluster to `context`, and goes on.
pub struct Planner<'a> {
    pub admin: &'a Admin,
    pub context: &'a Context,
    pub sources: &'a Sources,
    pub remove_acls: bool,
    pub set_passwords: bool,
    pub rotate: bool,
    pub is_dry: bool,
}

impl Planner<'_> {
    /// The steps in their order.
    pub async fn plan(&self, mut setup: Setup) -> Result<Vec<Step>> {
        self.add_letters(&mut setup).await?;
        let mut steps = self.topics(&setup.topics).await?;
        for (name, queue) in &setup.queues {
            steps.extend(self.report(queue.lines.section, self.queue(name, queue).await)?);
        }
        if let Some(line) = setup.quotas.values().map(|it| it.lines.section).min() {
            steps.extend(self.report(line, self.quotas(&setup.quotas).await)?);
        }
        if let Some(line) = setup.users.iter().map(|it| it.lines.section).min() {
            steps.extend(self.report(line, self.users(&setup.users).await)?);
        }
        if let Some(acls) = &setup.acls {
            steps.extend(self.report(acls.values().copied().min().unwrap_or(1), self.acls(acls).await)?);
        }
        steps.sort_by_key(|it| (it.stage, it.lines.section));
        Ok(steps)
    }

    /// Chooses the dead-letter topics, and removes the queues for which that fails.
    async fn add_letters(&self, setup: &mut Setup) -> Result {
        for name in Vec::from_iter(setup.queues.keys().cloned()) {
            let queue = &setup.queues[&name];
            let given = queue.settings.given.get(LETTERS_TOPIC).map(String::as_str);
            let letters = choose_letters(self.admin, &name, given).await.and_then(|it| {
                match queue.topics.contains(&it.topic) {
                    true => Err(Failure::usage("a queue needs a separate topic for its dead letters")),
                    false => Ok(Some(it)),
                }
            });
            match self.report(queue.lines.section, letters)? {
                Some(letters) => setup.add_letters(&name, letters),
                None => drop(setup.queues.remove(&name)),
            }
        }
        Ok(())
    }

    /// Fails only if the cluster does not answer, because each further question would wait as long.
    fn report<T: Default>(&self, line: usize, outcome: Result<T>) -> Result<T> {
        match outcome {
            Err(failure) if failure.exit == Exit::Unreachable => Err(failure),
            outcome => {
                Ok(self.context.check(outcome.map_err(|it| self.sources.at(line, it))).unwrap_or_default())
            }
        }
    }

    async fn topics(&self, topics: &BTreeMap<String, Topic>) -> Result<Vec<Step>> {
        let brokers = self.admin.describe_cluster().await?.brokers.len();
        let views = BTreeSet::from_iter(topics.values().filter_map(|it| it.settings.given.get(ORDER_VIEW)));
        let mut topics = Vec::from_iter(topics);
        topics.sort_by_key(|(name, _)| (views.contains(name), *name));
        let mut steps = Vec::new();
        let mut touched_views = BTreeSet::new();
        for topics in topics.chunks(DESCRIPTIONS_MAX) {
            let described = self.admin.describe_topics(topics.iter().map(|it| it.0)).await?;
            let configs =
                self.admin.describe_configs(topics.iter().map(|it| ConfigResource::topic(it.0))).await?;
            for (&(name, topic), ((_, described), (_, config))) in
                topics.iter().zip(described.into_iter().zip(configs))
            {
                let compacts_queue = topic.settings.compacts_queue(config.as_ref().ok());
                if compacts_queue {
                    warn_of_compaction(name);
                }
                let planned = match (described, config) {
                    (Err(error), _) if error.kind() == ErrorKind::UnknownTopic => {
                        Ok(vec![if views.contains(&name) {
                            new_view(name, topic)
                        } else {
                            create(name, topic)
                        }])
                    }
                    (Err(error), _) | (_, Err(error)) => Err(error.into()),
                    (Ok(described), Ok(config)) => Ok(self.alter(topic, &described, &config, brokers)),
                };
                let mut planned = self.report(topic.lines.section, planned)?;
                if compacts_queue
                    && topic.settings.takes_letters()
                    && let Some(first) = planned.iter_mut().flat_map(|it| &mut it.changes).next()
                {
                    first.risk.get_or_insert(LETTERS_AT_RISK);
                }
                if !planned.is_empty() {
                    touched_views.extend(topic.settings.given.get(ORDER_VIEW).cloned());
                }
                if touched_views.contains(name) && planned.iter().all(|it| it.stage != Stage::Views) {
                    // The view follows a change of its topic, so this restores the values of the file.
                    let request = Request::Configure(set_all(name, &topic.settings.given));
                    planned.push(Step {
                        stage: Stage::Views,
                        lines: topic.lines.clone(),
                        request,
                        changes: Vec::new(),
                    });
                }
                steps.extend(planned);
            }
        }
        Ok(steps)
    }

    fn alter(
        &self,
        topic: &Topic,
        present: &TopicDescription,
        config: &ConfigDescription,
        brokers: usize,
    ) -> Vec<Step> {
        let name = &present.name;
        let count = present.partitions.len() as i32;
        let lines = &topic.lines;
        let (request, changes) =
            configure(ConfigResource::topic(name), "topic", name, &topic.settings, config);
        let mut steps = Vec::new();
        if !changes.is_empty() {
            steps.push(Step { stage: Stage::Topics, lines: lines.clone(), request, changes });
        }
        match topic.partitions {
            Some(total) if total < count => {
                let message = format!("topic {name} has {count} partitions, and the number can only grow");
                self.context.fail(lines.locate_key(self.sources, "partitions", Failure::usage(message)));
            }
            Some(total) if total > count => steps.push(Step {
                stage: Stage::Partitions,
                lines: lines.clone(),
                request: Request::Grow(name.clone(), total),
                changes: vec![Change::of_value(
                    "topic",
                    name,
                    "partitions",
                    Some(count.to_string()),
                    Some(total.to_string()),
                )],
            }),
            _ => {}
        }
        // Ottla lowers the number to that of its brokers.
        if let (Some(wanted), Some(actual)) =
            (topic.replicas, present.partitions.iter().map(|it| it.replicas.len()).min())
            && ![wanted as usize, brokers.min(wanted as usize)].contains(&actual)
        {
            note(&format!(
                "warning: topic {name} keeps its number of replicas: {actual}. On Apache Kafka, `ottla topic alter {name} --replicas {wanted}` changes it."
            ));
        }
        steps
    }

    async fn queue(&self, name: &str, queue: &Queue) -> Result<Vec<Step>> {
        let group = ConfigResource::group(name);
        let config = match self.admin.describe_configs([group.clone()]).await?.remove(0).1 {
            Ok(config) if config.get(lookup::WORK_QUEUE).is_some() => config,
            Err(error) if error.code_name() != Some("INVALID_REQUEST") => return Err(error.into()),
            _ => return Err(Failure::other("queues need an Ottla broker")),
        };
        let begun = BTreeSet::from_iter(lookup::queue_topics(self.admin, name).await?);
        for topic in begun.difference(&queue.topics) {
            note(&format!("warning: queue {name} also reads topic {topic}, and keeps its jobs there."));
        }
        let (request, mut changes) = configure(group, "queue", name, &queue.settings, &config);
        if begun.is_empty() && settings::own(&config).is_empty() {
            changes = additions("queue", name, &queue.settings.given);
        }
        let mut steps =
            vec![Step { stage: Stage::QueueSettings, lines: queue.lines.clone(), request, changes }];
        steps.retain(|it| !it.changes.is_empty());
        steps.extend(queue.topics.difference(&begun).map(|topic| Step {
            stage: Stage::QueueStarts,
            lines: queue.lines.clone(),
            request: Request::StartQueue { queue: name.into(), topic: topic.clone(), start: queue.start },
            changes: vec![Change::of_value("queue", name, "topic", None, Some(topic.clone()))],
        }));
        Ok(steps)
    }

    async fn quotas(&self, quotas: &BTreeMap<QuotaEntity, Quota>) -> Result<Vec<Step>> {
        let present = self.admin.describe_quotas(QuotaEntity::new()).await?;
        let mut present = BTreeMap::from_iter(
            present.into_iter().map(|it| (canonical(&it.entity), (it.entity, it.values))),
        );
        let mut steps = Vec::new();
        for (clients, Quota { entity, lines, values }) in quotas {
            if !present.contains_key(clients)
                && let Err(failure) = quota::check_names(entity)
            {
                self.context.fail(self.sources.at(lines.section, failure));
                continue;
            }
            let (entity, old) =
                &present.remove(clients).unwrap_or_else(|| (entity.clone(), Default::default()));
            let mut request = QuotaChanges::of(entity.clone());
            let mut changes = Vec::new();
            for key in BTreeSet::from_iter(old.keys().chain(values.keys())) {
                let (old, new) = (old.get(key), values.get(key));
                request = match new {
                    _ if old == new => continue,
                    Some(value) => request.set(key, *value),
                    None => request.delete(key),
                };
                changes.push(Change::of_value(
                    "quota",
                    entity,
                    key,
                    old.map(f64::to_string),
                    new.map(f64::to_string),
                ));
            }
            steps.push(Step {
                stage: Stage::Quotas,
                lines: lines.clone(),
                request: Request::SetQuotas(request),
                changes,
            });
        }
        steps.retain(|it| !it.changes.is_empty());
        Ok(steps)
    }

    async fn users(&self, users: &[User]) -> Result<Vec<Step>> {
        let present = self.admin.list_users().await?;
        let present = BTreeMap::from_iter(present.into_iter().map(|it| (it.name.clone(), it)));
        let logins = stream::iter(users).map(|user| self.has_password(user, present.get(&user.name)));
        let mut logins = logins.buffered(LOGINS_IN_FLIGHT_MAX).zip(stream::iter(users));
        let mut steps = Vec::new();
        let mut untried = 0;
        while let Some((has_password, User { name, lines, password })) = logins.next().await {
            let has_password = has_password?;
            let present = present.get(name);
            match password {
                Ok(_) => untried += usize::from(has_password.is_none()),
                Err(why) if present.is_some() && !self.set_passwords => {
                    note(&format!("The password of user {name} stays as it is. {why}."));
                    continue;
                }
                Err(why) if self.is_dry => note(&format!("warning: {why}. Only a dry run works without it.")),
                Err(why) => self.context.fail(Failure::usage(why)),
            }
            let is_own = self.context.user().as_ref() == Some(name);
            let [(first, _), (last, last_name)] = MECHANISMS;
            let (change, mechanisms) = match present {
                None => {
                    let risk = check_new_user(self.admin, name).await?.then_some(TAKES_OVER);
                    (Change::new(Action::Add, "user", name).with_risk(risk), vec![first, last])
                }
                Some(_) if has_password == Some(false) => {
                    let change = Change::of_value("user", name, "password", None, None);
                    (change.with_risk(is_own.then_some(OWN_USER)), vec![first, last])
                }
                Some(present) if present.credentials.iter().any(|it| it.mechanism == Some(last)) => continue,
                // An interrupted run may have set only the first mechanism.
                Some(_) => {
                    let change = Change::of_value("user", name, "mechanism", None, Some(last_name.into()));
                    (
                        change.with_risk(has_password.is_none().then_some("can add a second password")),
                        vec![last],
                    )
                }
            };
            steps.push(Step {
                stage: if is_own { Stage::OwnPassword } else { Stage::Users },
                lines: lines.clone(),
                request: Request::SetPassword {
                    user: name.clone(),
                    password: password.clone().unwrap_or_default(),
                    mechanisms,
                    ends_old_logins: present.is_some() && has_password == Some(false) && !self.rotate,
                },
                changes: vec![change],
            });
        }
        if untried > 0 {
            note(
                "Existing users keep their passwords, because this listener cannot check them with SCRAM. --set-passwords sets them.",
            );
        }
        Ok(steps)
    }

    /// Whether the user has the file's password. `None` if that is unknown.
    async fn has_password(&self, user: &User, present: Option<&UserDescription>) -> Result<Option<bool>> {
        let Some(present) = present.filter(|_| !self.set_passwords) else { return Ok(Some(false)) };
        let Ok(password) = &user.password else { return Ok(None) };
        try_password(self.context, present, password).await
    }

    async fn acls(&self, wanted: &BTreeMap<Acl, usize>) -> Result<Vec<Step>> {
        let own = self.context.user().map(|it| format!("User:{it}"));
        let is_own = |acl: &Acl| own.as_ref() == Some(&acl.principal);
        let mut missing = wanted.clone();
        let mut extra = BTreeMap::<_, Vec<_>>::new();
        for stored in self.admin.describe_acls(AclFilter::all()).await? {
            // No file could keep such an ACL, so its absence is no request to remove it.
            let Some(acl) = acl::as_added(&stored) else { continue };
            missing.remove(&acl);
            if !wanted.contains_key(&acl) && acl.principal != MIRROR_NOTES {
                let (_, stage) = stages(&acl);
                extra.entry(stage).or_default().push(stored);
            }
        }
        let (mut new, mut steps) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
        let exempt = acl::exempt_from(missing.keys(), self.admin).await;
        for (acl, line) in missing {
            if let Err(failure) = acl::check_new(&acl).and_then(|()| acl::check_applies(&acl, &exempt)) {
                self.context.fail(self.sources.at(line, failure));
                continue;
            }
            let (stage, _) = stages(&acl);
            new.entry(stage).or_default().push((acl, line));
        }
        for (stage, acls) in new {
            let changes = Vec::from_iter(acls.iter().map(|(acl, _)| {
                let locks_out = stage == Stage::AddClusterAcls
                    && acl.permission == AclPermission::Deny
                    && matches!(
                        acl.operation,
                        AclOperation::All | AclOperation::Alter | AclOperation::Describe
                    )
                    && (is_own(acl) || acl.principal == "User:*");
                Change::new(Action::Add, "acl", acl::in_words(acl))
                    .with_risk(locks_out.then_some("can lock you out"))
            }));
            steps.push(Step { stage, lines: Lines::default(), request: Request::AddAcls(acls), changes });
        }
        if !self.remove_acls && !extra.is_empty() {
            let count: usize = extra.values().map(Vec::len).sum();
            note(&format!(
                "ACLs that are not in the file: {count}. They stay, unless you add --remove-acls."
            ));
            return Ok(steps);
        }
        for (stage, acls) in extra {
            let changes = Vec::from_iter(acls.iter().map(|acl| {
                let risk = if is_own(acl) { OWN_USER } else { "not in the file" };
                Change::new(Action::Remove, "acl", acl::in_words(acl)).with_risk(Some(risk))
            }));
            steps.push(Step { stage, lines: Lines::default(), request: Request::RemoveAcls(acls), changes });
        }
        Ok(steps)
    }
}

/// The stages that add and remove an ACL.
fn stages(acl: &Acl) -> (Stage, Stage) {
    match (acl.resource_type, acl.permission) {
        (AclResourceType::Cluster, _) => (Stage::AddClusterAcls, Stage::RemoveClusterAcls),
        (_, AclPermission::Deny) => (Stage::AddDenials, Stage::RemoveDenials),
        _ => (Stage::AddGrants, Stage::RemoveGrants),
    }
}

fn create(name: &str, topic: &Topic) -> Step {
    let new = topic.partitions.into_iter().fold(NewTopic::new(name), NewTopic::partitions);
    let new = topic.replicas.into_iter().fold(new, NewTopic::replication_factor);
    let new = topic.settings.of_new().into_iter().fold(new, |new, (key, value)| new.setting(key, value));
    let mut shown = topic.settings.given.clone();
    shown.extend(topic.partitions.map(|it| ("partitions".to_owned(), it.to_string())));
    shown.extend(topic.replicas.map(|it| ("replicas".to_owned(), it.to_string())));
    let request = Request::CreateTopic(name.into(), new);
    let changes = additions("topic", name, &shown);
    Step { stage: Stage::Topics, lines: topic.lines.clone(), request, changes }
}

/// Configures a view after the broker has created it together with its topic.
fn new_view(name: &str, view: &Topic) -> Step {
    let settings = view.settings.of_new_view();
    let as_topic = settings.iter().fold(NewTopic::new(name), |new, (key, value)| new.setting(key, value));
    let request = Request::ConfigureNewView(set_all(name, &settings), as_topic);
    let changes = additions("topic", name, &view.settings.given);
    Step { stage: Stage::Views, lines: view.lines.clone(), request, changes }
}

fn set_all(topic: &str, settings: &Settings) -> ConfigChanges {
    let none = ConfigChanges::of(ConfigResource::topic(topic));
    settings.iter().fold(none, |all, (key, value)| all.set(key, value))
}

/// All settings change in one request, because a mix of old and new values can delete records.
fn configure(
    resource: ConfigResource,
    kind: &'static str,
    name: &str,
    wanted: &Wanted,
    present: &ConfigDescription,
) -> (Request, Vec<Change>) {
    let mut request = ConfigChanges::of(resource);
    let mut changes = Vec::new();
    for (key, new) in wanted.differences(present) {
        request = match &new {
            Some(value) => request.set(&key, value),
            None => request.delete(&key),
        };
        let risk = settings::risk(present, &key, new.as_deref());
        // If both are equal, an inherited value becomes the object's own.
        let old = settings::value(present, &key).filter(|old| Some(*old) != new.as_deref());
        changes.push(Change::of_value(kind, name, &key, old.map(String::from), new).with_risk(risk));
    }
    (Request::Configure(request), changes)
}

/// The output for a new object.
fn additions(kind: &'static str, name: &str, settings: &Settings) -> Vec<Change> {
    let values =
        settings.iter().map(|(key, value)| Change::of_value(kind, name, key, None, Some(value.clone())));
    [Change::new(Action::Add, kind, name)].into_iter().chain(values).collect()
}
