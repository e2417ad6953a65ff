//! The form of the tables of settings, which give their names in the Java client and librdkafka.
//!
//! The defaults are not in the tables, but in the structs that hold the values.

use super::{Fault, field::Field};

/// One setting, whose value is stored in `C`.
pub(super) struct Setting<C> {
    /// The builder method that sets it.
    pub(super) name: &'static str,
    /// The property of the Java client.
    pub(super) java: Option<&'static str>,
    /// The properties of librdkafka whose names differ from Java's.
    pub(super) librdkafka: &'static [&'static str],
    pub(super) field: Field<C>,
    /// The description for users.
    #[cfg_attr(not(test), expect(dead_code, reason = "it is for the page of settings"))]
    pub(super) what: &'static str,
    /// The reason for the default.
    #[cfg_attr(not(test), expect(dead_code, reason = "it is for the page of settings"))]
    pub(super) why: &'static str,
}

impl<C> Setting<C> {
    /// All properties that set it.
    pub(super) fn properties(&self) -> impl Iterator<Item = &'static str> + use<C> {
        self.java.into_iter().chain(self.librdkafka.iter().copied())
    }
}

/// A struct whose fields are settings.
pub(super) trait Section: Clone + Default + 'static {
    fn settings() -> &'static [Setting<Self>];
}

/// The faults of individual settings. Combinations are checked elsewhere.
pub(super) fn out_of_range<C: Section>(config: &C) -> Vec<Fault> {
    let mut config = config.clone();
    let wrong = C::settings().iter().filter_map(|setting| {
        if setting.field.is_valid(&mut config) {
            return None;
        }
        let name = setting.name;
        let value = setting.field.show(&mut config);
        Some(Fault(format!("{name} is {value:?}: it must be {}", setting.field.demand(1))))
    });
    wrong.collect()
}

pub(super) const I32_MAX: u64 = i32::MAX as u64;
pub(super) const I32_MAX_BYTES: usize = i32::MAX as usize;
