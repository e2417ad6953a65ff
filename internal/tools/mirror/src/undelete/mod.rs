//! The part of `ottla storage undelete` that writes to the running broker. It copies one topic from a server that does not change.
//! `docs/internals/mirror.md` explains the design.
//!
//! | module | job |
//! |---|---|
//! | `steps` | the order of one run |
//! | `copy` | the records that keep their offsets |
//! | `append`, `keys` | the other records; the repetition of new records, so that they win |
//! | `offsets`, `queues` | consumer groups and queues |
//! | `schedule` | the position and the waiting records of a schedule |
//! | `new_topic`, `space` | the topic's settings; the broker's disk |
//! | `mark`, `placement` | that a run is unfinished; where its records are |
//! | `calls`, `batches` | the broker's calls for this command; a reader of batches |
//!
//! It never deletes or moves a record of a client. It writes only to a topic that it has created, or that has replaced a topic whose
//! deletion the broker remembers.

mod append;
mod batches;
mod calls;
mod copy;
mod keys;
mod mark;
mod new_topic;
mod offsets;
mod placement;
mod queues;
mod schedule;
mod space;
mod steps;

use std::{collections::BTreeMap, net::SocketAddr};

use ottla_cli_shared::{
    context::{Context, Options},
    failure::{Exit, Failure, Result},
    terminal,
};
use ottla_client::{Kafka, admin::NewTopic};

use self::{
    calls::{Calls, TopicId},
    mark::Mark,
    steps::Steps,
};
use crate::{
    behaviour::Behaviour,
    connect,
    mirror::{Consent, Mirror, in_source},
    notes::Notes,
    read::{self, Edge},
    selection::{OWN_GROUP, Selection},
    topics,
};

/// A topic as it was, and its server.
pub struct Original<'a> {
    pub address: SocketAddr,
    /// The client properties that the server requires.
    pub login: &'a [(&'a str, &'a str)],
    pub name: &'a str,
    pub id: TopicId,
    /// In milliseconds since 1970.
    pub moment: i64,
    /// The topic's own settings.
    pub settings: &'a BTreeMap<String, String>,
    pub partition_bytes: Vec<u64>,
    /// The view of an ordered topic.
    pub view: Option<Box<Self>>,
}

impl Original<'_> {
    fn behaviour(&self) -> Behaviour {
        Behaviour::of(|name| self.settings.get(name).map(String::as_str))
    }

    /// The mark of a topic that this run has created.
    fn new_mark(&self) -> Mark {
        Mark {
            moment: self.moment,
            original: self.name.into(),
            partitions_before: 0,
            groups: None,
            paused: None,
        }
    }
}

/// The running broker, and the name that the topic gets there.
pub struct Destination<'a> {
    context: &'a Context,
    kafka: Kafka,
    name: &'a str,
    /// `None` for a cluster, or a broker before 0.6.0. They take only records that keep their offsets.
    calls: Option<Calls>,
    /// The deleted topics of this name that the broker remembers, each with whether it is restored. The latest comes first.
    deletions: Vec<(TopicId, bool)>,
}

/// The present use of the name.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum NameUse {
    Free,
    /// A new topic has the name of a deleted one, and can take its records.
    Recreated,
    Taken,
    /// An earlier run has begun to restore this moment.
    Interrupted {
        moment: i64,
    },
}

/// The result of a run that has not failed.
pub enum Outcome {
    Complete {
        offsets: i64,
        groups: usize,
    },
    /// A topic has the name, and must not get these records.
    Taken,
    /// A client has deleted the topic, or has written to it in a broker that cannot append. The text says which.
    Disturbed(String),
}

impl<'a> Destination<'a> {
    /// Fails unless the broker is Ottla, and the user an administrator.
    pub async fn connect(context: &'a Context, name: &'a str) -> Result<Self> {
        let kafka = connect(context).await?;
        if !kafka.admin().keeps_offsets().await? {
            return Err(Failure::other("only a broker of Ottla can take records with their offsets"));
        }
        if !kafka.admin().is_administrator().await? {
            let failure = Failure::new(Exit::Denied, "only an administrator can bring back a topic");
            return Err(failure.hint("Log in as a super user, for example with --profile."));
        }
        let calls = Calls::to(kafka.admin()).await?;
        let deletions = calls.deletions(name).await?;
        let calls = deletions.is_some().then_some(calls);
        Ok(Self { context, kafka, name, calls, deletions: deletions.unwrap_or_default() })
    }

    /// `None` if no topic has the name.
    pub async fn topic_id(&self, name: &str) -> Result<Option<TopicId>> {
        Ok(topics::side(self.kafka.admin().describe_topics([name]).await?.remove(0))?.id)
    }

    /// The first offsets of a topic's first partitions.
    pub async fn starts(&self, name: &str, partitions: usize) -> Result<Vec<i64>> {
        let partitions = Vec::from_iter((0..).take(partitions).map(|number| (name.into(), number)));
        read::offsets(&self.kafka, &partitions, Edge::Start).await?.into_iter().collect()
    }

    /// The last deleted topic of this name that the broker remembers, and whether it is restored.
    pub fn last_deletion(&self) -> Option<(TopicId, bool)> {
        self.deletions.first().copied()
    }

    /// `original` is the name that the topic had. Fails if the broker would refuse to create the topic.
    pub async fn name_use(&self, original: &str) -> Result<NameUse> {
        let admin = self.kafka.admin();
        match admin.validate_topic(NewTopic::new(self.name).partitions(1)).await {
            Ok(()) => return Ok(NameUse::Free),
            Err(error) if error.code_name() == Some("TOPIC_ALREADY_EXISTS") => {}
            Err(error) => return Err(error.into()),
        }
        if let Some(mark) = Mark::read(&admin, self.name).await? {
            let is_same = mark.original == original;
            return Ok(if is_same { NameUse::Interrupted { moment: mark.moment } } else { NameUse::Taken });
        }
        if original != self.name || self.deletions.iter().all(|(_, is_restored)| *is_restored) {
            return Ok(NameUse::Taken);
        }
        // A mirror fills its topic by itself.
        let is_mirrored =
            !admin.read_commits(OWN_GROUP, Some(&[(self.name.into(), 0)]), false).await?.is_empty();
        let is_plain = self.behaviour().await?.is_plain();
        Ok(if is_plain && !is_mirrored { NameUse::Recreated } else { NameUse::Taken })
    }

    /// Creates the topic if it is missing, and fills it. Dropping the future is safe at any point.
    pub async fn restore(&self, original: &Original<'_>, accept_loss: bool) -> Result<Outcome> {
        let context = self.context;
        let options =
            Options::one_of_two(Some(original.address.to_string()), None, None, None, context.format);
        let mut of_source = Context::new(&options)?;
        // The copy can stop for a full disk only between two fetches, and its source is local. So the fetches are small.
        let fetch_bytes = ("max.partition.fetch.bytes".into(), "1048576".into());
        of_source
            .set_properties(original.login.iter().map(|it| (it.0.into(), it.1.into())).chain([fetch_bytes]));
        let mirror = &Mirror {
            source: connect(&of_source).await.map_err(in_source)?,
            target: self.kafka.clone(),
            keeps_offsets: true,
            is_one_cluster: false,
            writes_to_source: false,
            selection: Selection::default(),
            consent: Consent { accept_loss, ..Consent::default() },
            notes: Notes::default(),
            timeout: context.timeout(),
        };
        let Some(mark) = self.begin(mirror, original).await? else { return Ok(Outcome::Taken) };
        let calls = self.calls.as_ref();
        let cluster_flags = &*context.cluster_flags;
        let is_ordered = self.behaviour().await?.view.is_some();
        let behaviour = &self.restorable(original, is_ordered);
        // The view comes first, so the topic's mark stays until both are complete.
        if let Some(view) = original.view.as_deref().filter(|_| behaviour.view.is_some()) {
            let of_view =
                Mark::read(&self.kafka.admin(), view.name).await?.unwrap_or_else(|| view.new_mark());
            let behaviour = &view.behaviour();
            let steps = Steps { mirror, calls, original: view, name: view.name, behaviour, cluster_flags };
            match steps.run(of_view).await? {
                Outcome::Complete { .. } => terminal::note(&format!("Restored the view {}.", view.name)),
                other => return Ok(other),
            }
        }
        Steps { mirror, calls, original, name: self.name, behaviour, cluster_flags }.run(mark).await
    }

    /// The behaviour of the topic that has the name now.
    async fn behaviour(&self) -> Result<Behaviour> {
        Ok(Behaviour::described(&new_topic::settings(&self.kafka.admin(), self.name).await?))
    }

    /// The part of the original's behaviour that can come back. Under another name, a schedule could deliver each record twice.
    fn restorable(&self, original: &Original<'_>, can_be_ordered: bool) -> Behaviour {
        if self.name != original.name || self.calls.is_none() {
            return Behaviour::default();
        }
        let Behaviour { view, schedule_target, .. } = original.behaviour();
        Behaviour { view: view.filter(|_| can_be_ordered), viewed: None, schedule_target }
    }

    /// Fails if a view or a schedule would be lost without consent. Nothing is lost while the original exists.
    async fn check_loss(&self, mirror: &Mirror, original: &Original<'_>, can_be_ordered: bool) -> Result {
        let old = original.behaviour();
        let Some(loss) = old.loss(original.name, &self.restorable(original, can_be_ordered)) else {
            return Ok(());
        };
        if mirror.consent.accept_loss || self.topic_id(original.name).await? == Some(original.id) {
            return Ok(());
        }
        let remedy = match &old.viewed {
            Some(ordered) => format!("Bring back {ordered}, and its view comes with it."),
            None if self.calls.is_none() => "Only a single broker can take a view or a schedule.".into(),
            None if self.name != original.name => "A view and a schedule come back only without --as.".into(),
            None => "A view comes back only if no topic has its name, or that of its topic.".into(),
        };
        let hint = format!("{remedy} To get only the records, add --accept-loss.");
        Err(Failure::new(Exit::NeedsAttention, loss).hint(hint))
    }

    /// The mark for this run, which may not be stored yet. `None` if the topic must not get the records.
    async fn begin(&self, mirror: &Mirror, original: &Original<'_>) -> Result<Option<Mark>> {
        let admin = self.kafka.admin();
        let moment = original.moment;
        let new = original.new_mark();
        // Clients and other runs may have been active while the backup was opened.
        let mut name_use = self.name_use(original.name).await?;
        if name_use == NameUse::Free {
            let can_be_ordered = match &original.view {
                Some(view) => self.topic_id(view.name).await?.is_none(),
                None => false,
            };
            self.check_loss(mirror, original, can_be_ordered).await?;
            let view_name = self.restorable(original, can_be_ordered).view;
            if new_topic::create(&admin, self.name, original, view_name.as_deref()).await? {
                new.write(&admin, self.name).await?;
                if let Some(view) = original.view.as_deref().filter(|_| view_name.is_some()) {
                    new_topic::adapt_view(mirror, view).await?;
                }
                return Ok(Some(new));
            }
            name_use = self.name_use(original.name).await?;
        }
        match (name_use, &self.calls) {
            (NameUse::Interrupted { .. }, _) => {
                Ok(Mark::read(&admin, self.name).await?.filter(|it| it.moment == moment))
            }
            (NameUse::Recreated, Some(calls)) => {
                if !calls.deletions(self.name).await?.is_some_and(|it| it.contains(&(original.id, false))) {
                    return Ok(None);
                }
                self.check_loss(mirror, original, false).await?;
                if !new_topic::was_tiered(original) {
                    space::check(&admin, self.name, original).await?;
                }
                let present = topics::side(admin.describe_topics([self.name]).await?.remove(0))?;
                Ok(Some(Mark { partitions_before: present.partitions, ..new }))
            }
            _ => Ok(None),
        }
    }
}
