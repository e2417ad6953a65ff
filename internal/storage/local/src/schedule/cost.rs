//! Counts the cost of disk work. A rented disk limits its bytes and its operations separately.

use std::{
    ops::{Add, Mul, Sub},
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use ottla_storage::BLOCK;
use ottla_storage_files::disk::PIECE;

/// Rented disks allow about one operation for each 40 to 70 KB.
const OPERATION_BYTES: f64 = (64 << 10) as f64;

/// The cost of some work, or that of each second.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Cost {
    pub(super) bytes: f64,
    pub(super) operations: f64,
}

impl Cost {
    pub(crate) const OPERATION: Self = Self::short(1.0);
    /// A sync writes metadata, and flushes the disk's cache.
    pub(crate) const SYNC: Self = Self::short(2.0);

    /// This many operations with hardly any bytes.
    pub(crate) const fn short(operations: f64) -> Self {
        Self { bytes: BLOCK as f64 * operations, operations }
    }

    /// A read or a write of this length.
    pub(crate) fn of(bytes: usize) -> Self {
        Self { bytes: bytes as f64, operations: bytes.div_ceil(PIECE).max(1) as f64 }
    }

    /// Both parts as one number of bytes, in which the rates of [`Urgency`](super::Urgency) are measured.
    pub(super) fn weight(self) -> f64 {
        self.bytes.max(self.operations * OPERATION_BYTES)
    }

    pub(super) fn max(self, other: Self) -> Self {
        Self { bytes: self.bytes.max(other.bytes), operations: self.operations.max(other.operations) }
    }

    pub(super) fn min(self, other: Self) -> Self {
        Self { bytes: self.bytes.min(other.bytes), operations: self.operations.min(other.operations) }
    }

    pub(super) fn fits_into(self, limit: Self) -> bool {
        self.bytes <= limit.bytes && self.operations <= limit.operations
    }
}

impl From<usize> for Cost {
    fn from(bytes: usize) -> Self {
        Self::of(bytes)
    }
}

impl Add for Cost {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self { bytes: self.bytes + other.bytes, operations: self.operations + other.operations }
    }
}

impl Sub for Cost {
    type Output = Self;

    /// No part becomes negative.
    fn sub(self, other: Self) -> Self {
        (self + other * -1.0).max(Self::default())
    }
}

impl Mul<f64> for Cost {
    type Output = Self;

    fn mul(self, factor: f64) -> Self {
        Self { bytes: self.bytes * factor, operations: self.operations * factor }
    }
}

/// A [`Cost`] that threads share without a lock.
#[derive(Debug, Default)]
pub(super) struct SharedCost {
    bytes: AtomicU64,
    /// In thousandths.
    operations: AtomicU64,
}

impl SharedCost {
    pub(super) fn get(&self) -> Cost {
        let operations = self.operations.load(Relaxed) as f64 / 1000.0;
        Cost { bytes: self.bytes.load(Relaxed) as f64, operations }
    }

    pub(super) fn set(&self, cost: Cost) {
        self.bytes.store(cost.bytes as u64, Relaxed);
        self.operations.store((cost.operations * 1000.0) as u64, Relaxed);
    }

    pub(super) fn add(&self, cost: Cost) {
        self.bytes.fetch_add(cost.bytes as u64, Relaxed);
        self.operations.fetch_add((cost.operations * 1000.0) as u64, Relaxed);
    }
}
