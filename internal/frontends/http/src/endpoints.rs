//! The table of endpoints, with the broker of a cluster that runs each.
//!
//! `UPDATE_DOCS=1 cargo test -p ottla-http` writes it into `docs/reference/http.md`.

use std::pin::Pin;

use hyper::StatusCode;
use percent_encoding::percent_decode_str;

use crate::{
    api::{
        brokers, connections, dead_letters, deleted_topics, empty, groups, jobs, offsets, open_transactions,
        operator, pending_offsets, permissions, produce, queues, quotas, records, reports, scheduled,
        settings, topics, transactions, users, waiting,
    },
    reply::{Answer, Error},
    request::Request,
};

type Handler = fn(Request) -> Pin<Box<dyn Future<Output = Answer>>>;

/// A row of the table.
pub(crate) struct Endpoint {
    pub(crate) method: &'static str,
    /// A part in braces stands for any name.
    path: &'static str,
    #[cfg_attr(not(test), expect(dead_code, reason = "for the documentation"))]
    doc: &'static str,
    pub(crate) handler: Handler,
    pub(crate) owner: Owner,
    pub(crate) kind: Kind,
}

/// The broker that runs a handler.
pub(crate) enum Owner {
    /// The one that gets the request. The handler may ask the leaders of partitions, or all brokers, for their parts.
    Any,
    /// That of the group or the transactional id in the path.
    Coordinator,
    /// The one in the path. The handler does not get that name.
    Named,
}

/// How a request is admitted.
#[derive(PartialEq)]
pub(crate) enum Kind {
    /// It needs current topics and permissions, so a broker that is out of touch with its cluster refuses it.
    Api,
    /// The same, and its body contains records.
    Produce,
    /// The same, for the workers of queues. They take no slots of changes.
    Jobs,
    /// It only reports on the broker itself, and always runs. An operator needs it most during an outage.
    Report,
}

macro_rules! endpoints {
    ($($method:ident $path:literal => $handler:path, $owner:ident, $kind:ident, $doc:literal;)*) => {
        &[$(Self {
            method: stringify!($method), path: $path, doc: $doc, handler: |it| Box::pin($handler(it)),
            owner: Owner::$owner, kind: Kind::$kind,
        }),*]
    };
}

impl Endpoint {
    const TABLE: &'static [Self] = endpoints! {
        GET "/metrics" => reports::metrics, Any, Report, "the [metrics](../reference/metrics.md), for Prometheus";
        GET "/api/v1/memory" => reports::memory, Any, Report, "the [memory report](../reference/metrics.md#memory)";
        GET "/api/v1/history" => reports::history, Any, Report, "traffic, latency, lag and memory over the `range` `10m` or `24h`; or the rates and lag of a `topic` or `group`";
        GET "/api/v1/findings" => reports::findings, Any, Report, "what needs attention, with commands that help, and how long the disk lasts";
        GET "/api/v1/connections" => connections::list, Any, Report, "lists the connections of Kafka and MQTT clients";
        DELETE "/api/v1/connections/{id}" => connections::close, Any, Api, "closes a connection; its client may connect again";
        GET "/api/v1/broker" => brokers::own, Any, Report, "the version, the cluster id and your user";
        GET "/api/v1/brokers" => brokers::list, Any, Report, "lists the brokers with their partitions, size, rates and memory";
        GET "/api/v1/brokers/{broker}/history" => reports::history, Named, Report, "the history of one broker";
        GET "/api/v1/brokers/{broker}/memory" => reports::memory, Named, Report, "the memory report of one broker";
        GET "/api/v1/brokers/{broker}/connections" => connections::list, Named, Report, "lists the connections of one broker";
        DELETE "/api/v1/brokers/{broker}/connections/{id}" => connections::close, Named, Api, "closes a connection of that broker";
        GET "/api/v1/brokers/{broker}/settings" => settings::list, Named, Report, "the settings of one broker";
        PATCH "/api/v1/brokers/{broker}/settings" => settings::change, Named, Api, "changes the settings of one broker";
        GET "/api/v1/topics" => topics::list, Any, Api, "lists topics with their size, rates and lag";
        POST "/api/v1/topics" => topics::create, Any, Api, "creates a topic";
        GET "/api/v1/topics/{topic}" => topics::get, Any, Api, "a topic with its settings";
        PATCH "/api/v1/topics/{topic}" => topics::change, Any, Api, "changes settings, or adds partitions";
        DELETE "/api/v1/topics/{topic}" => topics::delete, Any, Api, "deletes a topic";
        GET "/api/v1/topics/{topic}/deletion" => topics::deletion, Any, Api, "[tells what is lost](../use/http-admin.md#delete-or-empty-a-topic) if you delete or empty a topic";
        GET "/api/v1/deleted-topics" => deleted_topics::list, Any, Report, "lists the [deleted topics](http.md#deleted-topics) that you can restore from the backup";
        GET "/api/v1/topics/{topic}/partitions" => topics::partitions, Any, Api, "lists partitions with their offsets";
        GET "/api/v1/topics/{topic}/records" => records::read, Any, Api, "reads, searches, follows or downloads records";
        POST "/api/v1/topics/{topic}/records" => produce::native, Any, Produce, "appends records";
        DELETE "/api/v1/topics/{topic}/records" => empty::topic, Any, Api, "[deletes all records](../use/http-admin.md#delete-or-empty-a-topic) of a topic";
        GET "/api/v1/topics/{topic}/last" => records::last_value, Any, Api, "finds the last record of a key";
        GET "/api/v1/topics/{topic}/analysis" => records::analyze, Any, Api, "counts sizes, keys and the skew between partitions";
        POST "/topics/{topic}" => produce::confluent, Any, Produce, "appends records in the format of Confluent's REST Proxy";
        GET "/api/v1/groups" => groups::list, Any, Api, "lists groups with their lag";
        GET "/api/v1/groups/{group}" => groups::get, Coordinator, Api, "a group with its members";
        DELETE "/api/v1/groups/{group}" => groups::delete, Coordinator, Api, "deletes a group without members";
        GET "/api/v1/groups/{group}/offsets" => offsets::list, Coordinator, Api, "lists committed offsets with their lag";
        POST "/api/v1/groups/{group}/offsets" => offsets::reset, Coordinator, Api, "resets offsets";
        GET "/api/v1/queues" => queues::list, Any, Api, "lists [queues](#queues) with their backlog and their open dead letters";
        POST "/api/v1/groups/{group}/pause" => queues::pause, Coordinator, Api, "keeps all jobs of a queue from its workers";
        POST "/api/v1/groups/{group}/resume" => queues::resume, Coordinator, Api, "ends the pause of a queue";
        POST "/api/v1/groups/{group}/purge" => queues::purge, Any, Api, "skips the jobs that no worker holds";
        POST "/api/v1/groups/{group}/delete-queue" => queues::delete, Coordinator, Api, "deletes a queue with its settings, and with its own topics";
        GET "/api/v1/groups/{group}/dead-letters" => dead_letters::list, Any, Api, "lists the open dead letters of a queue";
        POST "/api/v1/groups/{group}/dead-letters/resend" => dead_letters::resend, Any, Api, "sends the jobs of dead letters to their queue again";
        POST "/api/v1/groups/{group}/dead-letters/discard" => dead_letters::discard, Any, Api, "dismisses dead letters without retrying their jobs";
        GET "/api/v1/topics/{topic}/scheduled" => scheduled::list, Any, Api, "[lists the waiting records](queues.md#over-http) of a topic with a schedule";
        DELETE "/api/v1/topics/{topic}/scheduled" => scheduled::cancel, Any, Api, "cancels the waiting records with one key, or all waiting records";
        GET "/api/v1/waiting-records" => waiting::list, Any, Api, "counts the scheduled records and dead letters that have not reached their topics";
        POST "/api/v1/queues/{group}/receive" => jobs::receive, Any, Jobs, "waits for jobs, and locks them for a [worker](../use/queue-workers.md)";
        POST "/api/v1/queues/{group}/accept" => jobs::accept, Any, Jobs, "finishes a job";
        POST "/api/v1/queues/{group}/release" => jobs::release, Any, Jobs, "gives a job back for another attempt";
        POST "/api/v1/queues/{group}/reject" => jobs::reject, Any, Jobs, "ends a job as failed, without another attempt";
        POST "/api/v1/queues/{group}/extend" => jobs::extend, Any, Jobs, "renews the lock of a job";
        GET "/api/v1/transactions" => transactions::list, Any, Api, "lists [transactional ids](../use/http-admin.md#transactions)";
        GET "/api/v1/transactions/{id}" => transactions::get, Coordinator, Api, "the last transaction of an id, with its partitions";
        POST "/api/v1/transactions/{id}/abort" => transactions::abort, Coordinator, Api, "aborts an open transaction, and fences its producer";
        GET "/api/v1/open-transactions" => open_transactions::list, Any, Api, "lists the transactions that hold back readers, by partition";
        DELETE "/api/v1/open-transactions/{topic}/{partition}/{offset}" => open_transactions::abort, Any, Api, "aborts a hanging transaction";
        GET "/api/v1/pending-offsets" => pending_offsets::list, Any, Api, "lists the groups whose offsets open transactions hold";
        GET "/api/v1/settings" => settings::list, Any, Report, "the broker's settings";
        PATCH "/api/v1/settings" => settings::change, Any, Api, "changes the broker's settings";
        GET "/api/v1/users" => users::list, Any, Api, "lists [users](../use/http-admin.md#users)";
        POST "/api/v1/users" => users::add, Any, Api, "adds a user";
        PATCH "/api/v1/users/{user}" => users::change, Any, Api, "changes a password";
        DELETE "/api/v1/users/{user}" => users::remove, Any, Api, "removes a user";
        DELETE "/api/v1/users/{user}/connections" => operator::disconnect_user, Any, Api, "closes a user's connections, and signs the user out";
        GET "/api/v1/permissions" => permissions::list, Any, Api, "lists [permissions](../use/http-admin.md#permissions)";
        POST "/api/v1/permissions" => permissions::add, Any, Api, "adds permissions";
        DELETE "/api/v1/permissions" => permissions::remove, Any, Api, "removes permissions";
        GET "/api/v1/permissions/check" => permissions::check, Any, Api, "whether a user may do something, and the rule that decides";
        GET "/api/v1/permissions/own" => permissions::own, Any, Api, "the `operations` that you may do with the resource of a `resource_type` and `name`; without a name, with any such resource";
        GET "/api/v1/quotas" => quotas::list, Any, Api, "lists [quotas](../use/http-admin.md#quotas)";
        PATCH "/api/v1/quotas" => quotas::change, Any, Api, "sets or removes quotas";
        GET "/api/v1/mqtt/sessions" => operator::sessions, Any, Api, "lists [MQTT sessions](mqtt.md#over-http)";
        GET "/api/v1/mqtt/sessions/{user}/{client}" => operator::session, Any, Api, "a session with its subscriptions";
        DELETE "/api/v1/mqtt/sessions/{user}/{client}" => operator::delete_session, Any, Api, "deletes a session, and closes its connection";
        DELETE "/api/v1/mqtt/sessions/{user}/{client}/connection" => operator::kick, Any, Api, "closes the connection of a session";
        GET "/api/v1/mqtt/retained" => operator::retained, Any, Api, "lists retained messages";
        DELETE "/api/v1/mqtt/retained" => operator::remove_retained, Any, Api, "removes a retained message";
    };

    /// Whether the first name in its path is a topic.
    pub(crate) fn names_topic(&self) -> bool {
        self.path.contains("{topic}")
    }

    /// The endpoint of a request, with the names in its path.
    pub(crate) fn find(method: &str, path: &str) -> Result<(&'static Self, Vec<String>), Error> {
        let mut methods = Vec::new();
        for (endpoint, names) in Self::TABLE.iter().filter_map(|it| Some((it, names(it.path, path)?))) {
            if endpoint.method == method {
                return Ok((endpoint, names));
            }
            methods.push(endpoint.method);
        }
        if methods.is_empty() {
            return Err(Error::not_found("there is no such path"));
        }
        Err(Error::new(StatusCode::METHOD_NOT_ALLOWED, format!("this path takes {}", methods.join(", "))))
    }
}

/// The names in a path, if it fits the pattern.
fn names(pattern: &str, path: &str) -> Option<Vec<String>> {
    let mut names = Vec::new();
    let mut parts = path.split('/');
    for wanted in pattern.split('/') {
        let part = parts.next()?;
        if wanted.starts_with('{') {
            names.push(percent_decode_str(part).decode_utf8().ok()?.into());
        } else if wanted != part {
            return None;
        }
    }
    parts.next().is_none().then_some(names)
}

#[cfg(test)]
mod tests {
    use std::{env, fs};

    use super::*;

    #[test]
    fn the_page_has_the_table() {
        const HEAD: &str = "| request | what it does |\n|---|---|\n";
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/reference/http.md");
        let page = fs::read_to_string(path).unwrap();
        let (before, rest) = page.split_once(HEAD).unwrap();
        let rows = Endpoint::TABLE.iter().map(|it| format!("| `{} {}` | {} |\n", it.method, it.path, it.doc));
        let expected =
            format!("{before}{HEAD}{}\n{}", String::from_iter(rows), rest.split_once("\n\n").unwrap().1);
        if env::var_os("UPDATE_DOCS").is_some() {
            fs::write(path, expected).unwrap();
        } else {
            assert_eq!(page, expected);
        }
    }
}
