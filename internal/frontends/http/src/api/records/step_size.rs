//! Chooses how many bytes of lines a step of a search builds.
//!
//! A step opens a batch of each partition from which it sends a record, and the next step opens the same batches again. So the
//! steps of a download grow until they send a good part of the records that they open. A slow client keeps the lines of a
//! step, so the size also follows the free memory.

/// The least and the most bytes of a step that has not grown.
pub(super) const USUAL_BYTES: (usize, usize) = (16 << 10, 256 << 10);
/// A step grows by this factor if it has sent less than half of the records that it opened.
const GROWTH: usize = 4;
/// With more, one step would keep other searches waiting for too long.
const GROWN_BYTES_MAX: usize = 64 << 20;

/// The size of the steps of one search. Its bytes are the [expected ones](super::line::expected_len).
pub(super) struct StepSize {
    /// The size of the current step.
    pub(super) bytes: usize,
    wanted: usize,
    wanted_max: usize,
    /// The memory that the last lines took for each expected byte. Escapes and decoding make lines longer.
    expansion: f64,
}

/// The cost of the lines in a step.
#[derive(Default)]
pub(super) struct StepCost {
    /// The number of offsets that the step has passed in its batches, and the number of its lines.
    pub(super) opened: usize,
    pub(super) sent: usize,
    pub(super) expected_bytes: usize,
    pub(super) memory_bytes: usize,
}

impl StepSize {
    pub(super) fn new(may_grow: bool) -> Self {
        let wanted_max = if may_grow { GROWN_BYTES_MAX } else { 0 };
        Self { bytes: USUAL_BYTES.0, wanted: 0, wanted_max, expansion: 1.0 }
    }

    /// Begins a step. A usual one takes a part of `spare`, and a grown one at most `plenty`.
    pub(super) fn begin(&mut self, spare: usize, plenty: usize) {
        let usual = (spare / 16).clamp(USUAL_BYTES.0, USUAL_BYTES.1);
        self.bytes =
            self.wanted.min(self.wanted_max).min((plenty as f64 / self.expansion) as usize).max(usual);
    }

    pub(super) fn learn(&mut self, cost: &StepCost) {
        if cost.sent > 0 {
            self.expansion = (cost.memory_bytes as f64 / cost.expected_bytes as f64).max(1.0);
        }
        if cost.opened > 2 * cost.sent {
            self.wanted = self.wanted.max(GROWTH * self.bytes);
        }
    }

    /// The lines of the step did not fit into the memory. The next step is a usual one, and none gets this large again.
    pub(super) fn back_off(&mut self) {
        if self.bytes > USUAL_BYTES.1 {
            self.wanted_max = self.bytes / 2;
        }
        self.wanted = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    /// Sends lines of 1 KiB with 10 MiB of memory. Each step opens at least `batches` records. Returns the number of steps, and
    /// the most memory of one.
    fn download(size: &mut StepSize, mut records: usize, batches: usize, expansion: usize) -> (usize, usize) {
        let mut steps = 0;
        let mut most = 0;
        while records > 0 {
            size.begin(48 * MIB, 10 * MIB);
            let sent = records.min(size.bytes >> 10);
            let memory_bytes = expansion * (sent << 10);
            size.learn(&StepCost {
                opened: batches.max(sent),
                sent,
                expected_bytes: sent << 10,
                memory_bytes,
            });
            records -= sent;
            steps += 1;
            most = most.max(memory_bytes);
        }
        (steps, most)
    }

    #[test]
    fn steps_grow_only_while_that_saves_work_and_memory_is_free() {
        assert_eq!(download(&mut StepSize::new(true), 80_000, 48_000, 1), (11, 10 * MIB));
        assert_eq!(download(&mut StepSize::new(true), 80_000, 48_000, 5).1, 10 * MIB);
        assert_eq!(download(&mut StepSize::new(true), 80_000, 1_400, 1).1, MIB);
        assert_eq!(download(&mut StepSize::new(true), 80_000, 20, 1).1, USUAL_BYTES.1);
        assert_eq!(download(&mut StepSize::new(false), 80_000, 48_000, 1).1, USUAL_BYTES.1);
    }

    #[test]
    fn a_step_that_did_not_fit_is_not_tried_again() {
        let mut size = StepSize::new(true);
        download(&mut size, 80_000, 48_000, 1);
        size.back_off();
        assert_eq!(download(&mut size, 256, 48_000, 1), (1, USUAL_BYTES.1));
        assert_eq!(download(&mut size, 80_000, 48_000, 1).1, 5 * MIB);
    }
}
