//! Which broker each port leads to, and the text of the file that keeps this.
//!
//! Ports are counted from the bootstrap port, which is 0 and leads to any broker.

const FIRST_LINE: &str = "ottla gateway ports 1";
/// Stands for an unknown address in the file.
const UNKNOWN: &str = "-";

/// The brokers, in the order of their ports.
pub struct Ports {
    brokers: Vec<Broker>,
    count: usize,
    /// How many complete lists of brokers the cluster has sent.
    lists: u64,
    /// Whether the file is out of date.
    pub(crate) has_changed: bool,
}

struct Broker {
    id: i32,
    address: Option<String>,
    /// The value of [`Ports::lists`] when the cluster last named it.
    seen: u64,
}

impl Ports {
    /// Reads the text of a file, which may be empty. `None` if it is no file of ports.
    ///
    /// The addresses only count if the file has the same `seeds`, because they could belong to another cluster.
    pub fn parse(text: &str, seeds: &str, count: usize) -> Option<Self> {
        let mut lines = text.lines();
        if lines.next().is_some_and(|line| line != FIRST_LINE) {
            return None;
        }
        let is_same_cluster = lines.next() == Some(seeds);
        let broker = |line: &str| {
            let (id, address) = line.split_once(' ')?;
            let address = (is_same_cluster && address != UNKNOWN).then(|| address.to_owned());
            Some(Broker { id: id.parse().ok()?, address, seen: 0 })
        };
        Some(Self {
            brokers: lines.take(count).map(broker).collect::<Option<_>>()?,
            count,
            lists: 0,
            has_changed: false,
        })
    }

    /// The text of the file.
    pub fn text(&self, seeds: &str) -> String {
        let line =
            |it: &Broker| format!("{} {}\n", it.id, it.address.as_deref().unwrap_or(UNKNOWN).escape_debug());
        format!("{FIRST_LINE}\n{seeds}\n{}", self.brokers.iter().map(line).collect::<String>())
    }

    /// The address of the broker behind a port.
    pub(crate) fn address(&self, port: usize) -> Option<&str> {
        self.brokers.get(port.checked_sub(1)?)?.address.as_deref()
    }

    /// Notes which brokers the cluster has now. The others may lose their ports.
    pub(crate) fn set_present(&mut self, is_present: &dyn Fn(i32) -> bool) {
        self.lists += 1;
        for broker in self.brokers.iter_mut().filter(|it| is_present(it.id)) {
            broker.seen = self.lists;
        }
    }

    /// The port of a broker. A new broker gets an unused one, or else that of the broker which has been absent longest.
    pub(crate) fn assign(&mut self, id: i32, address: String) -> Option<usize> {
        let new = Broker { id, address: Some(address), seen: self.lists };
        let own = self.brokers.iter().position(|it| it.id == id);
        if own.is_none() && self.brokers.len() < self.count {
            self.brokers.push(new);
            self.has_changed = true;
            return Some(self.brokers.len());
        }
        let absent = self.brokers.iter().enumerate().filter(|(_, it)| it.seen < self.lists);
        let index = own.or_else(|| Some(absent.min_by_key(|(_, it)| it.seen)?.0))?;
        self.has_changed |= own.is_none() || self.brokers[index].address != new.address;
        self.brokers[index] = new;
        Some(index + 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_broker_replaces_the_one_that_has_been_absent_longest() {
        let mut ports = Ports::parse("", "seed:1", 3).unwrap();
        let mut check = |ids: &[i32], expected: &[usize]| {
            ports.set_present(&|id| ids.contains(&id));
            let given = Vec::from_iter(ids.iter().map(|id| ports.assign(*id, "a:1".into()).unwrap_or(0)));
            assert_eq!(given, expected, "{ids:?}");
        };
        check(&[1001, i32::MAX], &[1, 2]);
        check(&[7, 1001], &[3, 1]);
        check(&[8, 7], &[2, 3]);
        check(&[9, 1001, 7, 8], &[0, 1, 3, 2]);
    }

    #[test]
    fn a_file_keeps_its_addresses_only_for_the_same_seeds() {
        let text = "ottla gateway ports 1\nseed:1\n1001 a:1\n5 -\n7 [::1]:2\n";
        let same = Ports::parse(text, "seed:1", 4).unwrap();
        assert_eq!(
            [0, 1, 2, 3, 4].map(|it| same.address(it)),
            [None, Some("a:1"), None, Some("[::1]:2"), None]
        );
        assert_eq!(same.text("seed:1"), text);
        let mut other = Ports::parse(text, "other:1", 4).unwrap();
        assert_eq!(other.address(1), None);
        assert_eq!(other.assign(7, "b:1".into()), Some(3));
        assert!(Ports::parse("node.id=1\n", "seed:1", 4).is_none());
    }
}
