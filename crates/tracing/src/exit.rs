//! Handles panics and SIGTERM.

use std::{
    panic::{self, PanicHookInfo},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
        mpsc,
    },
    time::Duration,
};

use tracing::{Dispatch, dispatcher, span};
use tracing_subscriber::{Registry, registry::LookupSpan};

use crate::{
    clock, own_events,
    sink::{Guard, Sink},
};

/// The target of panic events.
const TARGET: &str = "panic";
/// How long to wait for the span of a panic. The panicking thread may have locked it.
const SPANS_WITHIN: Duration = Duration::from_millis(500);

impl Sink {
    /// Logs every panic as an `ERROR` event with the target `panic`. It then waits up to `within` until all
    /// events are in Kafka or in the fallback. The event contains the spans of the panic if the subscriber is
    /// based on the `Registry` of `tracing_subscriber`. The previous panic hook runs first.
    ///
    /// If panics abort the program (`panic = "abort"`), the first panic also closes the sink, as
    /// [`Guard::close`] does: events that Kafka does not accept in time go to the fallback.
    pub fn panic_hook(&self, within: Duration) {
        let sink = self.clone();
        let previous = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            previous(info);
            // The sink's own thread must not wait for itself.
            if own_events::is_own_thread() {
                return;
            }
            sink.record(info);
            if cfg!(panic = "abort") {
                sink.close(within);
            } else {
                // If the time was too short, the sink keeps sending.
                let _ = sink.flush(within);
            }
        }));
    }

    fn record(&self, info: &PanicHookInfo<'_>) {
        let thread = std::thread::current();
        let name = thread.name().unwrap_or("without a name");
        let payload = info.payload();
        let text = payload.downcast_ref::<&str>().copied();
        let said = text.or(payload.downcast_ref().map(String::as_str)).unwrap_or("without a message");
        let message = match info.location() {
            Some(location) => format!("thread {name} panicked at {location}: {said}"),
            None => format!("thread {name} panicked: {said}"),
        };
        match current_span() {
            Some((dispatch, span)) => self.record_in_span(message, dispatch, span),
            None => self.take_panic(&message),
        }
    }

    /// Reads the spans on another thread. The current thread may have panicked while it wrote the fields of a
    /// span, and may still hold that span's lock. It would then wait for itself.
    fn record_in_span(&self, message: String, dispatch: Dispatch, id: span::Id) {
        let is_taken = Arc::new(AtomicBool::new(false));
        let (done, is_done) = mpsc::channel::<()>();
        let sink = self.clone();
        let text = message.clone();
        let is_taken_there = is_taken.clone();
        let look = move || {
            let _done = done;
            let span = dispatch.downcast_ref::<Registry>().and_then(|registry| registry.span(&id));
            let shared = &sink.shared;
            shared.encoder.panic(TARGET, &text, span, clock::wall(), |entry| {
                if !is_taken_there.swap(true, Ordering::Relaxed) {
                    shared.take(entry);
                }
            });
        };
        let looking = std::thread::Builder::new().name("ottla-tracing-panic".into()).spawn(look);
        if looking.is_ok() {
            // The thread sends nothing: this waits until it ends.
            let _ = is_done.recv_timeout(SPANS_WITHIN);
        }
        if !is_taken.swap(true, Ordering::Relaxed) {
            self.take_panic(&message);
        }
    }

    fn take_panic(&self, message: &str) {
        let shared = &self.shared;
        shared.encoder.panic(TARGET, message, None, clock::wall(), |entry| shared.take(entry));
    }
}

/// The current span, if the subscriber can look up spans by id.
fn current_span() -> Option<(Dispatch, span::Id)> {
    dispatcher::get_default(|dispatch| {
        dispatch.downcast_ref::<Registry>()?;
        Some((dispatch.clone(), dispatch.current_span().id()?.clone()))
    })
}

impl Guard {
    /// Closes the sink on SIGTERM, and then ends the program as SIGTERM normally would. First, `before` is
    /// called on a separate thread, so that a server can finish its requests. You do not need this if the
    /// program handles SIGTERM itself and returns from `main`.
    ///
    /// # Errors
    /// The signal handler cannot be installed.
    #[cfg(unix)]
    pub fn close_on_sigterm(
        &self,
        within: Duration,
        before: impl FnOnce() + Send + 'static,
    ) -> std::io::Result<()> {
        use signal_hook::{consts::SIGTERM, iterator::Signals, low_level::emulate_default_handler};

        let mut signals = Signals::new([SIGTERM])?;
        let sink = self.sink().clone();
        std::thread::Builder::new().name("ottla-tracing-term".into()).spawn(move || {
            if signals.forever().next().is_none() {
                return;
            }
            before();
            sink.close(within);
            // This does not return. If it fails, the program continues as if it ignored the signal.
            let _ = emulate_default_handler(SIGTERM);
        })?;
        Ok(())
    }
}
