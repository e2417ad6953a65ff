//! The table of endpoints. `UPDATE_DOCS=1 cargo test -p ottla-http` writes it into `docs/run/http.md`.

use std::pin::Pin;

use hyper::StatusCode;
use percent_encoding::percent_decode_str;

use crate::{
    api::{
        dead_letters, deleted_topics, empty, groups, jobs, offsets, open_transactions, operator,
        pending_offsets, permissions, produce, queues, quotas, records, scheduled, settings, topics,
        transactions, users, waiting,
    },
    observe,
    reply::{Answer, Error},
    request::Request,
    status,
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
}

/// The broker that runs a handler.
pub(crate) enum Owner {
    Any,
    /// That of the group or the transactional id in the path.
    Coordinator,
    /// The one in the path. The handler does not get that name.
    Named,
}

macro_rules! endpoints {
    ($($method:ident $path:literal => $handler:path, $doc:literal;)*) => {
        &[$(Self { method: stringify!($method), path: $path, doc: $doc, handler: |it| Box::pin($handler(it)) }),*]
    };
}

impl Endpoint {
    const TABLE: &'static [Self] = endpoints! {
        GET "/metrics" => observe::metrics, "the [metrics](../reference/metrics.md), for Prometheus";
        GET "/api/v1/memory" => observe::memory, "the [memory report](../reference/metrics.md#memory)";
        GET "/api/v1/history" => observe::history, "traffic, latency, lag and memory over the `range` `10m` or `24h`; or the rates and lag of a `topic` or `group`";
        GET "/api/v1/findings" => observe::findings, "what needs attention, with commands that help, and how long the disk lasts";
        GET "/api/v1/connections" => observe::connections, "lists the connections of Kafka and MQTT clients";
        DELETE "/api/v1/connections/{id}" => observe::close_connection, "closes a connection; its client may connect again";
        GET "/api/v1/broker" => status::broker, "the version, the cluster id and your user";
        GET "/api/v1/brokers" => observe::brokers, "lists the brokers with their partitions, size, rates and memory";
        GET "/api/v1/brokers/{broker}/history" => observe::history, "the history of one broker";
        GET "/api/v1/brokers/{broker}/memory" => observe::memory, "the memory report of one broker";
        GET "/api/v1/brokers/{broker}/connections" => observe::connections, "lists the connections of one broker";
        DELETE "/api/v1/brokers/{broker}/connections/{id}" => observe::close_connection, "closes a connection of that broker";
        GET "/api/v1/brokers/{broker}/settings" => settings::list, "the settings of one broker";
        PATCH "/api/v1/brokers/{broker}/settings" => settings::change, "changes the settings of one broker";
        GET "/api/v1/topics" => topics::list, "lists topics with their size, rates and lag";
        POST "/api/v1/topics" => topics::create, "creates a topic";
        GET "/api/v1/topics/{topic}" => topics::get, "a topic with its settings";
        PATCH "/api/v1/topics/{topic}" => topics::change, "changes settings, or adds partitions";
        DELETE "/api/v1/topics/{topic}" => topics::delete, "deletes a topic";
        GET "/api/v1/topics/{topic}/deletion" => topics::deletion, "[tells what is lost](../use/http-admin.md#delete-or-empty-a-topic) if you delete or empty a topic";
        GET "/api/v1/deleted-topics" => deleted_topics::list, "lists the [deleted topics](../use/http-api.md#deleted-topics) that you can restore from the backup";
        GET "/api/v1/topics/{topic}/partitions" => topics::partitions, "lists partitions with their offsets";
        GET "/api/v1/topics/{topic}/records" => records::read, "reads, searches, follows or downloads records";
        POST "/api/v1/topics/{topic}/records" => produce::native, "appends records";
        DELETE "/api/v1/topics/{topic}/records" => empty::topic, "[deletes all records](../use/http-admin.md#delete-or-empty-a-topic) of a topic";
        GET "/api/v1/topics/{topic}/last" => records::last_value, "finds the last record of a key";
        GET "/api/v1/topics/{topic}/analysis" => records::analyze, "counts sizes, keys and the skew between partitions";
        POST "/topics/{topic}" => produce::confluent, "appends records in the format of Confluent's REST Proxy";
        GET "/api/v1/groups" => groups::list, "lists groups with their lag";
        GET "/api/v1/groups/{group}" => groups::get, "a group with its members";
        DELETE "/api/v1/groups/{group}" => groups::delete, "deletes a group without members";
        GET "/api/v1/groups/{group}/offsets" => offsets::list, "lists committed offsets with their lag";
        POST "/api/v1/groups/{group}/offsets" => offsets::reset, "resets offsets";
        GET "/api/v1/queues" => queues::list, "lists [queues](#queues) with their backlog and their open dead letters";
        POST "/api/v1/groups/{group}/pause" => queues::pause, "keeps all jobs of a queue from its workers";
        POST "/api/v1/groups/{group}/resume" => queues::resume, "ends the pause of a queue";
        POST "/api/v1/groups/{group}/purge" => queues::purge, "skips the jobs that no worker holds";
        POST "/api/v1/groups/{group}/delete-queue" => queues::delete, "deletes a queue with its settings, and with its own topics";
        GET "/api/v1/groups/{group}/dead-letters" => dead_letters::list, "lists the open dead letters of a queue";
        POST "/api/v1/groups/{group}/dead-letters/resend" => dead_letters::resend, "sends the jobs of dead letters to their queue again";
        POST "/api/v1/groups/{group}/dead-letters/discard" => dead_letters::discard, "dismisses dead letters without retrying their jobs";
        GET "/api/v1/topics/{topic}/scheduled" => scheduled::list, "[lists the waiting records](../use/schedules.md#over-http) of a topic with a schedule";
        DELETE "/api/v1/topics/{topic}/scheduled" => scheduled::cancel, "cancels the waiting records with one key, or all waiting records";
        GET "/api/v1/waiting-records" => waiting::list, "counts the scheduled records and dead letters that have not reached their topics";
        POST "/api/v1/queues/{group}/receive" => jobs::receive, "waits for jobs, and locks them for a [worker](../use/queue-workers.md)";
        POST "/api/v1/queues/{group}/accept" => jobs::accept, "finishes a job";
        POST "/api/v1/queues/{group}/release" => jobs::release, "gives a job back for another attempt";
        POST "/api/v1/queues/{group}/reject" => jobs::reject, "ends a job as failed, without another attempt";
        POST "/api/v1/queues/{group}/extend" => jobs::extend, "renews the lock of a job";
        GET "/api/v1/transactions" => transactions::list, "lists [transactional ids](../use/http-admin.md#transactions)";
        GET "/api/v1/transactions/{id}" => transactions::get, "the last transaction of an id, with its partitions";
        POST "/api/v1/transactions/{id}/abort" => transactions::abort, "aborts an open transaction, and fences its producer";
        GET "/api/v1/open-transactions" => open_transactions::list, "lists the transactions that hold back readers, by partition";
        DELETE "/api/v1/open-transactions/{topic}/{partition}/{offset}" => open_transactions::abort, "aborts a hanging transaction";
        GET "/api/v1/pending-offsets" => pending_offsets::list, "lists the groups whose offsets open transactions hold";
        GET "/api/v1/settings" => settings::list, "the broker's settings";
        PATCH "/api/v1/settings" => settings::change, "changes the broker's settings";
        GET "/api/v1/users" => users::list, "lists [users](../use/http-admin.md#users)";
        POST "/api/v1/users" => users::add, "adds a user";
        PATCH "/api/v1/users/{user}" => users::change, "changes a password";
        DELETE "/api/v1/users/{user}" => users::remove, "removes a user";
        DELETE "/api/v1/users/{user}/connections" => operator::disconnect_user, "closes a user's connections, and signs the user out";
        GET "/api/v1/permissions" => permissions::list, "lists [permissions](../use/http-admin.md#permissions)";
        POST "/api/v1/permissions" => permissions::add, "adds permissions";
        DELETE "/api/v1/permissions" => permissions::remove, "removes permissions";
        GET "/api/v1/permissions/check" => permissions::check, "whether a user may do something, and the rule that decides";
        GET "/api/v1/permissions/own" => permissions::own, "the `operations` that you may do with the resource of a `resource_type` and `name`; without a name, with any such resource";
        GET "/api/v1/quotas" => quotas::list, "lists [quotas](../use/http-admin.md#quotas)";
        PATCH "/api/v1/quotas" => quotas::change, "sets or removes quotas";
        GET "/api/v1/mqtt/sessions" => operator::sessions, "lists [MQTT sessions](../use/mqtt-devices.md#over-http)";
        GET "/api/v1/mqtt/sessions/{user}/{client}" => operator::session, "a session with its subscriptions";
        DELETE "/api/v1/mqtt/sessions/{user}/{client}" => operator::delete_session, "deletes a session, and closes its connection";
        DELETE "/api/v1/mqtt/sessions/{user}/{client}/connection" => operator::kick, "closes the connection of a session";
        GET "/api/v1/mqtt/retained" => operator::retained, "lists retained messages";
        DELETE "/api/v1/mqtt/retained" => operator::remove_retained, "removes a retained message";
    };

    /// Whether its body contains records.
    pub(crate) fn takes_records(&self) -> bool {
        self.method == "POST" && self.names_topic()
    }

    /// Whether the first name in its path is a topic.
    pub(crate) fn names_topic(&self) -> bool {
        self.path.contains("{topic}")
    }

    pub(crate) fn is_for_workers(&self) -> bool {
        self.path.starts_with("/api/v1/queues/")
    }

    pub(crate) fn owner(&self) -> Owner {
        match self.path {
            // The leaders of the partitions handle the letters and the jobs.
            path if path.contains("/dead-letters") || path.ends_with("/purge") => Owner::Any,
            path if path.contains("/groups/{") || path.contains("/transactions/{") => Owner::Coordinator,
            path if path.contains("{broker}") => Owner::Named,
            _ => Owner::Any,
        }
    }

    /// Whether it only reports on the broker itself. An operator needs these reports most during an outage.
    pub(crate) fn is_report(&self) -> bool {
        let shared = [
            "topics",
            "groups",
            "transactions",
            "open-transactions",
            "pending-offsets",
            "users",
            "permissions",
            "queues",
            "quotas",
            "mqtt",
            "waiting-records",
        ];
        self.method == "GET" && !self.path.split('/').nth(3).is_some_and(|it| shared.contains(&it))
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
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/run/http.md");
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
