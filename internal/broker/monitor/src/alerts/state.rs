//! The state of alerts that the tasks and the answers to other brokers share.

use std::{
    cell::{Cell, OnceCell, RefCell},
    rc::Rc,
    time::Duration,
};

use tokio::{sync::watch, task::spawn_local, time::Instant};

use super::{config::AlertConfig, sent::SentAlerts, stop::report_blocked_start};

/// How long a broker of a cluster waits for a question of the sender before it becomes the sender, and what each broker with a
/// lower id adds to that.
const SILENCE_MAX: Duration = Duration::from_secs(60);
const SILENCE_PER_BROKER: Duration = Duration::from_secs(20);
/// Both times for a broker that is out of touch. The sender probably works, but cannot ask it.
const SILENCE_OUT_OF_TOUCH: Duration = Duration::from_secs(300);
/// A sender that has stepped down waits this much longer, so that the next brokers have their turn first.
const STEP_DOWN_TIME: Duration = Duration::from_secs(300);

/// The alerts of a broker. They begin before it has started.
pub struct Alerts {
    pub(crate) config: AlertConfig,
    pub(crate) sent: RefCell<SentAlerts>,
    /// When the sender last asked this broker. The time is in the future if this broker has just stepped down, and `None` while it is the sender.
    asked_at: Cell<Option<Instant>>,
    run: OnceCell<i64>,
    pub(super) start_fault: watch::Sender<Option<String>>,
}

impl Alerts {
    /// Call it in a `LocalSet`, before the storage opens.
    pub fn start(config: AlertConfig) -> Rc<Self> {
        let asked_at = Cell::new(Some(Instant::now()));
        let (sent, run, start_fault) = (RefCell::default(), OnceCell::new(), watch::Sender::new(None));
        let alerts = Rc::new(Self { config, sent, asked_at, run, start_fault });
        spawn_local(report_blocked_start(alerts.clone()));
        alerts
    }

    /// Notes why the start cannot use its bucket, or that it can. An error that lasts causes an alert.
    pub fn note_start_fault(&self, fault: Option<String>) {
        self.start_fault.send_replace(fault);
    }

    /// Tells this run of the broker from earlier ones: the time of the first call.
    pub(crate) fn run(&self, now: i64) -> i64 {
        *self.run.get_or_init(|| now)
    }

    /// Whether this broker of a cluster sends the alerts now. `rank` is the number of brokers with a lower id.
    pub(crate) fn takes_turn(&self, rank: u32, is_in_touch: bool) -> bool {
        let wait = if is_in_touch {
            SILENCE_MAX + SILENCE_PER_BROKER * rank
        } else {
            SILENCE_OUT_OF_TOUCH * (rank + 1)
        };
        self.asked_at.update(|at| at.filter(|at| at.elapsed() < wait));
        self.asked_at.get().is_none()
    }

    /// Leaves the sending to another broker, which may be able to reach the receiver.
    pub(crate) fn step_down(&self) {
        self.asked_at.set(Some(Instant::now() + STEP_DOWN_TIME));
    }

    /// Merges the sender's copy of the sent alerts into this broker's. Of two senders, the one with the lower id stays.
    pub(crate) fn follow(&self, sent: SentAlerts, sender_has_lower_id: bool) {
        if self.asked_at.get().is_some() || sender_has_lower_id {
            self.asked_at.update(|at| at.max(Some(Instant::now())));
            self.sent.replace(sent.merge(self.sent.take()));
        }
    }
}
