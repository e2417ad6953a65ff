//! Chooses how many bytes a connection reads at a time.

/// The size of the read buffer, which adapts to how much data arrives.
#[derive(Debug)]
pub struct ReadSize(usize);

impl Default for ReadSize {
    fn default() -> Self {
        Self(Self::MIN)
    }
}

impl ReadSize {
    pub(crate) const MIN: usize = 4 << 10;
    const MAX: usize = 256 << 10;

    /// How many bytes to make space for.
    pub fn get(&self) -> usize {
        self.0
    }

    /// Adapts the size after `read` bytes were read into a buffer with `space` bytes.
    pub fn note(&mut self, read: usize, space: usize) {
        if read == space {
            self.0 = (self.0 * 2).min(Self::MAX);
        } else if read < self.0 / 8 {
            self.0 = (self.0 / 2).max(Self::MIN);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_read_size_follows_the_amount_of_data() {
        let mut size = ReadSize::default();
        for _ in 0..20 {
            size.note(size.get(), size.get());
        }
        assert_eq!(size.get(), ReadSize::MAX);
        for _ in 0..20 {
            size.note(1, size.get());
        }
        assert_eq!(size.get(), ReadSize::MIN);
    }
}
