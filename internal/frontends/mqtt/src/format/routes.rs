//! The record with the current and the former routes.

use super::{
    VERSION,
    values::{bytes, list, location, put_bytes, put_list, put_location, text},
};
use crate::{
    route_history::{FormerRoutes, RouteHistory},
    routes::{Route, Routes},
};

pub(crate) fn encode_routes(history: &RouteHistory) -> Vec<u8> {
    let mut out = vec![VERSION];
    put_routes(&mut out, &history.current);
    put_list(&mut out, &history.former, |out, former| {
        put_routes(out, &former.routes);
        put_list(out, former.ends.locations(), put_location);
    });
    out
}

pub(crate) fn decode_routes(value: &[u8]) -> Option<RouteHistory> {
    let rest = &mut value.strip_prefix(&[VERSION])?;
    let current = routes(rest)?;
    let former = list(rest, |rest| {
        Some(FormerRoutes { routes: routes(rest)?, ends: list(rest, location)?.into_iter().collect() })
    })?;
    rest.is_empty().then_some(RouteHistory { current, former })
}

fn put_routes(out: &mut Vec<u8>, routes: &Routes) {
    put_list(out, &routes.routes, |out, route| {
        put_bytes(out, route.given_filter.as_bytes());
        put_bytes(out, route.topic.as_bytes());
        put_list(out, &route.given_key, |out, key| put_bytes(out, key.as_bytes()));
    });
    put_bytes(out, routes.default_topic.as_bytes());
}

fn routes(rest: &mut &[u8]) -> Option<Routes> {
    // A key may have characters that MQTT forbids.
    let key = |rest: &mut &[u8]| String::from_utf8(bytes(rest)?.into()).ok();
    let routes =
        list(rest, |rest| Route::new(text(rest)?, text(rest)?, list(rest, key)?.pop().as_deref()).ok())?;
    Routes::new(routes, text(rest)?).ok()
}
