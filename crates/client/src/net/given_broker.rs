//! Keeps a client with the single broker at its bootstrap address. A broker on restored data has the cluster id and the node id of its
//! original, and may advertise the original's address too.
//!
//! A single Ottla broker names its process in the handshake, before any login. Other brokers name none, and are not checked.

use bytes::Bytes;
use ottla_protocol::ErrorCode;
use parking_lot::Mutex;

use super::address::Address;
use crate::{Error, ErrorKind};

#[derive(Debug)]
pub(crate) struct GivenBroker {
    seeds: Vec<Address>,
    known: Mutex<Known>,
}

#[derive(Debug, Default)]
struct Known {
    /// The bootstrap address that has answered last, if it has named a process.
    given: Option<(Address, Bytes)>,
    /// The advertised address, once it has led to that process. Another process there is a restart.
    confirmed: Option<Address>,
}

impl GivenBroker {
    pub(crate) fn new(seeds: Vec<Address>) -> Self {
        Self { seeds, known: Mutex::default() }
    }

    /// Checks the process that has answered at an address. `ask` returns the process that answers at another address now.
    ///
    /// # Errors
    /// `Auth` if two brokers run. `Retriable` if the bootstrap address cannot tell that.
    pub(super) async fn check<F: Future<Output = Result<Option<Bytes>, Error>>>(
        &self,
        address: &Address,
        process: Option<Bytes>,
        ask: impl FnOnce(Address) -> F,
    ) -> Result<(), Error> {
        if self.seeds.contains(address) {
            self.known.lock().given = process.map(|it| (address.clone(), it));
            return Ok(());
        }
        let Some((seed, given)) = self.unconfirmed(address) else { return Ok(()) };
        if process.as_ref() != Some(&given) {
            // The broker may have restarted since it answered.
            let present = ask(seed.clone()).await.map_err(|error| {
                let what = format!(
                    "{address} leads to another broker than {seed} did, and {seed} does not answer any more"
                );
                Error::because(ErrorKind::Retriable, what, error)
            })?;
            if present.as_ref() == Some(&given) {
                let what = format!(
                    "the address leads to another broker than the bootstrap address {seed}. A broker on restored or copied data \
                     must not advertise the address of its original"
                );
                return Err(Error::new(ErrorKind::Auth, what).with_code(ErrorCode::INCONSISTENT_CLUSTER_ID));
            }
            self.known.lock().given = present.clone().map(|it| (seed.clone(), it));
            if present != process {
                return Err(Error::new(ErrorKind::Retriable, format!("the broker at {seed} has restarted")));
            }
        }
        self.known.lock().confirmed = Some(address.clone());
        Ok(())
    }

    /// The bootstrap address and its process, if this address has yet to lead there.
    fn unconfirmed(&self, address: &Address) -> Option<(Address, Bytes)> {
        let known = self.known.lock();
        known.given.clone().filter(|_| known.confirmed.as_ref() != Some(address))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::block_on;

    const DOWN: &str = "down";
    const UNASKED: &str = "unasked";

    /// After the bootstrap address has named `first`, each step has the process at the advertised address, the one that is at the
    /// bootstrap address by then, and the outcome. An empty name stands for a broker that names none.
    #[track_caller]
    fn check(first: &'static str, steps: &[(&'static str, &'static str, Option<ErrorKind>)]) {
        let [seed, advertised] = ["seed:1", "advertised:1"].map(|it| it.parse::<Address>().unwrap());
        let broker = GivenBroker::new(vec![seed.clone()]);
        let process = |name: &'static str| Some(Bytes::from(name)).filter(|it| !it.is_empty());
        let connect = |address, name, at_seed| {
            let ask = |_| async move {
                assert_ne!(at_seed, UNASKED);
                if at_seed == DOWN {
                    Err(Error::new(ErrorKind::Retriable, DOWN))
                } else {
                    Ok(process(at_seed))
                }
            };
            block_on(broker.check(address, process(name), ask)).err().map(|it| it.kind())
        };
        assert_eq!(connect(&seed, first, UNASKED), None);
        for (name, at_seed, outcome) in steps {
            assert_eq!(connect(&advertised, name, at_seed), *outcome, "{name} {at_seed}");
        }
    }

    #[test]
    fn a_second_process_is_refused_even_if_it_names_none_or_the_first_has_ended() {
        let refused = Some(ErrorKind::Auth);
        let later = Some(ErrorKind::Retriable);
        check("copy", &[("original", "copy", refused), ("", "copy", refused), ("original", DOWN, later)]);
        check("copy", &[("original", "restarted", later), ("original", "restarted", refused)]);
    }

    #[test]
    fn a_restart_is_no_second_process() {
        check("one", &[("one", UNASKED, None), ("two", UNASKED, None)]);
        check("one", &[("two", "two", None), ("three", UNASKED, None)]);
        check("one", &[("", "", None)]);
        check("", &[("", UNASKED, None), ("one", UNASKED, None)]);
    }
}
