//! Fits the broker into the memory that the host allows: the default budget, the spare memory beside the budget, the advice
//! about a larger one, and the measurements for [`Headroom`](ottla_budget::Headroom).

mod file_cost;
mod linux;
#[cfg(test)]
mod tests;

use std::{fmt, fs, path::Path, sync::LazyLock};

use ottla_budget::{BUDGET_BYTES_MIN, Host, HostUsage, PROGRAM_BYTES};
use ottla_engine::{Broker, headroom, settings::BrokerSettings};
use ottla_health::catalogue::{BUDGET_TOO_LARGE, MEMORY_PRESSURE};
use ottla_storage::conditions::{BudgetAdvice, Case, Conditions, advise_budget};
use rustix::process::{Resource, getrlimit};

pub(super) use self::file_cost::{COST_PER_BYTE, file_cost};
use super::Config;

pub(super) const BUDGET: &str = "memory.budget";
/// The address space for the program, the stacks of its threads, and buffers that grow.
const PROGRAM_ADDRESSES: u64 = 128 << 20;
/// The address space that a budget must leave for topics and other state.
const STATE_ADDRESSES: u64 = 64 << 20;

/// The search reads a dozen files, so it runs only once. The limits of these groups are read anew each time.
static GROUPS: LazyLock<Vec<linux::Group>> = LazyLock::new(|| linux::groups(&read));

/// A limit for the memory of the process, in bytes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum MemoryLimit {
    /// The limit of a container, or of a unit of systemd.
    Cgroup(u64),
    /// The memory of the machine, without swap.
    Machine(u64),
    /// `ulimit -v`.
    AddressSpace(u64),
}

impl MemoryLimit {
    pub(super) fn of_process() -> Vec<Self> {
        let mut limits = linux::limits(&GROUPS, &read);
        limits.extend(getrlimit(Resource::As).current.map(Self::AddressSpace));
        limits
    }

    /// The memory that is left beside the program and a budget. It is at least an eighth of the limit, because a broker
    /// rarely uses its whole budget.
    pub(super) fn spare(self, budget: u64) -> usize {
        let (limit, program) = match self {
            Self::Cgroup(limit) | Self::Machine(limit) => (limit, PROGRAM_BYTES),
            Self::AddressSpace(limit) => (limit, PROGRAM_ADDRESSES),
        };
        limit.saturating_sub(program).saturating_sub(budget).max(limit / 8).try_into().unwrap_or(usize::MAX)
    }

    fn largest_budget(self) -> u64 {
        match self {
            Self::Cgroup(limit) | Self::Machine(limit) => limit.saturating_sub(PROGRAM_BYTES),
            Self::AddressSpace(limit) => limit.saturating_sub(PROGRAM_ADDRESSES + STATE_ADDRESSES),
        }
    }

    /// In whole MiB. Real memory must also hold the page cache and the buffers of sockets.
    fn default_budget(self) -> u64 {
        let bytes = match self {
            Self::Cgroup(limit) | Self::Machine(limit) => limit / 2,
            Self::AddressSpace(_) => self.largest_budget(),
        };
        (bytes >> 20 << 20).max(BUDGET_BYTES_MIN)
    }
}

impl fmt::Display for MemoryLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cgroup(limit) => write!(f, "the container or service is limited to {} MiB", limit >> 20),
            Self::Machine(limit) => write!(f, "the machine has {} MiB", limit >> 20),
            Self::AddressSpace(limit) => {
                write!(f, "the address space is limited to {} MiB by ulimit -v", limit >> 20)
            }
        }
    }
}

/// The limits of the host, as they were at the start.
#[derive(Debug)]
pub(super) struct HostMemory {
    limits: Vec<MemoryLimit>,
    /// The limit that has lowered the default budget.
    deciding: Option<MemoryLimit>,
}

impl HostMemory {
    /// Lowers the budget to suit the limits, unless it was given.
    pub(super) fn fit(settings: &mut BrokerSettings, limits: Vec<MemoryLimit>) -> Self {
        let tightest = limits.iter().copied().min_by_key(|limit| limit.default_budget());
        let deciding = tightest
            .filter(|it| settings.given(BUDGET).is_none() && it.default_budget() < settings.memory_budget);
        if let Some(limit) = deciding {
            settings.apply(BUDGET, &limit.default_budget().to_string()).expect("the default is valid");
        }
        Self { limits, deciding }
    }

    /// Twice the budget, or as much as the host allows if that is still worth a restart.
    fn advice(&self, budget: u64) -> BudgetAdvice {
        let tightest = self.limits.iter().min_by_key(|limit| limit.default_budget());
        let larger = budget.saturating_mul(2).min(tightest.map_or(u64::MAX, |limit| limit.default_budget()));
        match tightest {
            Some(limit) if larger < budget.saturating_add(budget / 4) => BudgetAdvice::HostTooSmall(format!(
                "{limit}, so add memory before you raise the budget of {} MiB",
                budget >> 20
            )),
            _ => BudgetAdvice::RaiseTo { mib: larger >> 20 },
        }
    }
}

/// The cgroups and the machine of this process.
struct OwnHost {
    conditions: Conditions,
}

impl Host for OwnHost {
    fn usage(&self) -> Option<HostUsage> {
        linux::usage(&GROUPS, &read)
    }

    fn hidden_socket_bytes(&self) -> usize {
        linux::hidden_socket_bytes(&GROUPS, &read)
    }

    fn report_shortage(&self, usage: HostUsage) {
        let [used, limit, sockets, dirty] =
            [usage.used, usage.limit, usage.sockets, usage.dirty].map(|it| it >> 20);
        let mut detail = format!("its processes use {used} of {limit} MiB");
        if sockets > 0 {
            detail += &format!(", with {sockets} MiB in socket buffers");
        }
        if usage.dirty >= usage.reserve() / 2 {
            detail += &format!("; another {dirty} MiB wait for the disk, so a faster disk helps too");
        }
        self.conditions.raise(&MEMORY_PRESSURE, Case::of_broker(&detail));
    }
}

impl Config {
    /// Where the memory budget came from, for people.
    pub fn budget_origin(&self) -> String {
        match (self.place(BUDGET), self.memory.deciding) {
            (Some(place), _) => place.to_string(),
            (None, Some(limit)) => format!("default, because {limit}"),
            (None, None) => "default".into(),
        }
    }

    fn spare_memory(&self) -> usize {
        let spare = self.memory.limits.iter().map(|limit| limit.spare(self.settings.memory_budget));
        spare.min().unwrap_or(usize::MAX)
    }

    /// About how much memory is left for the page cache, which needs no address space.
    pub(crate) fn page_cache_bytes(&self) -> usize {
        let real = self.memory.limits.iter().filter(|it| !matches!(it, MemoryLimit::AddressSpace(_)));
        real.map(|limit| limit.spare(self.settings.memory_budget)).min().unwrap_or(usize::MAX)
    }

    /// The reason why the budget does not fit, if it does not.
    pub(super) fn budget_fault(&self) -> Option<String> {
        let limit = self.memory.limits.iter().min_by_key(|limit| limit.largest_budget())?;
        let budget = self.settings.memory_budget;
        let most = limit.largest_budget();
        (budget > most).then(|| {
            format!("{BUDGET} is {} MiB, but {limit}, which leaves {} MiB for it", budget >> 20, most >> 20)
        })
    }

    /// Tells a broker about the limits of its host.
    pub(crate) fn limit_memory(&self, broker: &Broker) {
        advise_budget(broker.conditions(), self.memory.advice(self.settings.memory_budget));
        if !self.memory.limits.is_empty() {
            let host = OwnHost { conditions: broker.conditions().clone() };
            headroom(broker.env()).watch(Box::new(host));
        }
        broker.set_spare_memory(self.spare_memory());
        let case = self.budget_fault().map(|fault| Case::of_broker(&fault));
        broker.conditions().set(&BUDGET_TOO_LARGE, Vec::from_iter(case));
    }
}

fn read(path: &Path) -> String {
    // The name of an unrelated mount need not be UTF-8.
    String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned()
}
