//! Passes a value through code that is compiled once for all types.

use std::any::Any;

/// A boxed value whose type only its sender and its receiver know.
///
/// A small generic function wraps the value, calls a large function that is not generic, and unwraps the result.
#[derive(Debug)]
pub struct Erased(Box<dyn Any + Send + Sync>);

impl Erased {
    /// Boxes a value.
    pub fn new(value: impl Any + Send + Sync) -> Self {
        Self(Box::new(value))
    }

    /// Borrows the value. Panics if it has another type.
    pub fn get<T: Any>(&self) -> &T {
        let Some(value) = self.0.downcast_ref() else { wrong_type() };
        value
    }

    /// Returns the value. Panics if it has another type.
    pub fn take<T: Any>(self) -> T {
        let Ok(value) = self.0.downcast() else { wrong_type() };
        *value
    }
}

#[cold]
fn wrong_type() -> ! {
    panic!("an erased value has another type than its receiver expects")
}
