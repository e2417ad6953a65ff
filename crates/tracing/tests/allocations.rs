//! Checks that logging an event allocates no memory on the logging thread.

use std::{
    alloc::{GlobalAlloc, Layout, System},
    cell::Cell,
};

use ottla_simulator::in_own_process;
use ottla_tracing::{Format, Key};
use tracing::{dispatcher, info, info_span, warn};
use tracing_subscriber::{Registry, prelude::*};

use crate::support::{LONG, cluster, sink};

const ROUNDS: u64 = 20;

struct Counting;

thread_local! {
    static COUNT: Cell<u64> = const { Cell::new(0) };
}

#[global_allocator]
static COUNTING: Counting = Counting;

// SAFETY: all calls are forwarded to the system allocator.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let _ = COUNT.try_with(|count| count.set(count.get() + 1));
        // SAFETY: the caller fulfils the requirements of `GlobalAlloc`.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        // SAFETY: as above.
        unsafe { System.dealloc(pointer, layout) }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        let _ = COUNT.try_with(|count| count.set(count.get() + 1));
        // SAFETY: as above.
        unsafe { System.realloc(pointer, layout, size) }
    }
}

#[test]
fn an_event_allocates_nothing() {
    in_own_process(|| {
        let cluster = cluster();
        for format in [Format::Plain, Format::Ecs] {
            let (sink, guard) =
                sink(&cluster).format(format).key(Key::TraceId).target_header(true).build().unwrap();
            let dispatch = Registry::default().with(sink.layer()).into();
            dispatcher::with_default(&dispatch, || {
                let request =
                    info_span!("request", method = "GET", trace_id = "4bf92f3577b34da6a3ce929d0e0e4736");
                let _request = request.enter();
                let order = info_span!("order", table = 7);
                let _order = order.enter();
                let log = |events: u32| {
                    for event in 0..events {
                        info!(event, price = 3.5, paid = true, name = "Earl \"Grey\"", status = ?Some(200), "tea is {}", "served");
                        warn!(path = %"/tea", "tea is late");
                    }
                    sink.flush(LONG).unwrap();
                };
                // Let the buffers and chunks be allocated first.
                for _ in 0..5 {
                    log(200);
                }
                let before = COUNT.get();
                for _ in 0..ROUNDS {
                    log(200);
                }
                // The queue still grows by a chunk whenever the sink's thread is later than ever before. That happens a few
                // times at most. An allocation for each event, chunk or flush would happen in each round.
                let allocations = COUNT.get() - before;
                assert!(allocations < ROUNDS / 2, "{format:?}: {allocations} allocations");
            });
            let counters = guard.close(LONG);
            assert_eq!((counters.delivered, counters.dropped.total()), ((5 + ROUNDS) * 400, 0));
        }
    });
}
