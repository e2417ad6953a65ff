//! Programs pass these futures to `tokio::spawn`, so they must stay `Send`. The signature of a plain `async fn` does
//! not say so, so the compiler checks it here.

use ottla_client::{
    Admin, Consumer, GroupConsumer, Kafka, KafkaBuilder, Producer, ShareConsumer, TransactionalProducer,
    consumer::ConsumerHandle,
    link::{Link, Links},
    producer::{ProducerBuilder, Transaction, UnknownCommit},
};

use crate::{Builder, Faults, Server, Temporary, TemporaryBuilder};

fn is_send(_: impl Future + Send) {}

fn any<T>() -> T {
    unreachable!("this file is only compiled")
}

#[expect(dead_code, reason = "it only has to compile")]
fn released_futures_are_send() {
    is_send(Admin::abort_hanging_transaction(any(), "", any(), any()));
    is_send(Admin::abort_transaction(any(), ""));
    is_send(Admin::alter_configs(any(), []));
    is_send(Admin::alter_group_offsets::<&str>(any(), "", []));
    is_send(Admin::alter_log_dirs::<&str>(any(), []));
    is_send(Admin::alter_quotas(any(), []));
    is_send(Admin::alter_reassignments::<&str>(any(), []));
    is_send(Admin::alter_share_group_offsets::<&str>(any(), "", []));
    is_send(Admin::alter_users(any(), []));
    is_send(Admin::cancel_reassignments::<&str>(any(), []));
    is_send(Admin::config_documentation(any(), any(), any()));
    is_send(Admin::create_acls(any(), []));
    is_send(Admin::create_partitions(any(), []));
    is_send(Admin::create_topics(any(), []));
    is_send(Admin::delete_acls(any(), []));
    is_send(Admin::delete_group_offsets::<&str>(any(), "", []));
    is_send(Admin::delete_groups::<&str>(any(), []));
    is_send(Admin::delete_records::<&str>(any(), []));
    is_send(Admin::delete_share_group_offsets::<&str>(any(), "", []));
    is_send(Admin::delete_topics::<&str>(any(), []));
    is_send(Admin::describe_acls(any(), any()));
    is_send(Admin::describe_api_versions(any(), []));
    is_send(Admin::describe_cluster(any()));
    is_send(Admin::describe_configs(any(), []));
    is_send(Admin::describe_features(any()));
    is_send(Admin::describe_groups::<&str>(any(), []));
    is_send(Admin::describe_log_dirs(any(), []));
    is_send(Admin::describe_named_configs(any(), [], any()));
    is_send(Admin::describe_producers::<&str>(any(), []));
    is_send(Admin::describe_quorum(any()));
    is_send(Admin::describe_quotas(any(), any()));
    is_send(Admin::describe_share_groups::<&str>(any(), []));
    is_send(Admin::describe_topics::<&str>(any(), []));
    is_send(Admin::describe_transactions::<&str>(any(), []));
    is_send(Admin::elect_leaders::<&str>(any(), any(), []));
    is_send(Admin::export_transactions(any(), any()));
    is_send(Admin::hides_transaction(any(), ""));
    is_send(Admin::import_transactions(any(), any()));
    is_send(Admin::imports_transactions(any()));
    is_send(Admin::keeps_offsets(any()));
    is_send(Admin::list_api_versions(any()));
    is_send(Admin::list_group_offsets::<&str>(any(), []));
    is_send(Admin::list_groups(any()));
    is_send(Admin::list_offsets::<&str>(any(), []));
    is_send(Admin::list_offsets_with::<&str>(any(), any(), []));
    is_send(Admin::list_open_transactions(any()));
    is_send(Admin::list_reassignments(any()));
    is_send(Admin::list_share_group_offsets::<&str>(any(), []));
    is_send(Admin::list_topics(any()));
    is_send(Admin::list_transactions(any()));
    is_send(Admin::list_users(any()));
    is_send(Admin::operate(any(), any(), any()));
    is_send(Admin::read_commits(any(), "", any(), any()));
    is_send(Admin::read_commits_of_groups(any(), any(), any()));
    is_send(Admin::remove_members(any(), "", []));
    is_send(Admin::update_features(any(), []));
    is_send(Admin::validate_configs(any(), any()));
    is_send(Admin::validate_quotas(any(), any()));
    is_send(Admin::validate_topic(any(), any()));
    is_send(Admin::write_batches(any(), any(), any()));
    is_send(Admin::write_commits(any(), "", any()));
    is_send(Consumer::assign_committed::<&str>(any(), []));
    is_send(Consumer::assign_topic(any(), "", any()));
    is_send(Consumer::commit::<&str>(any(), []));
    is_send(Consumer::next_event(any()));
    is_send(Consumer::recv(any()));
    is_send(Consumer::recv_batch(any()));
    is_send(Consumer::recv_stored(any()));
    is_send(Consumer::recv_timeout(any(), any()));
    is_send(ConsumerHandle::commit(any()));
    is_send(ConsumerHandle::commit_offsets::<&str>(any(), []));
    is_send(GroupConsumer::close(any()));
    is_send(GroupConsumer::commit(any()));
    is_send(GroupConsumer::commit_offsets::<&str>(any(), []));
    is_send(GroupConsumer::next_event(any()));
    is_send(GroupConsumer::recv(any()));
    is_send(GroupConsumer::recv_batch(any()));
    is_send(GroupConsumer::recv_timeout(any(), any()));
    is_send(Kafka::connect(any()));
    is_send(KafkaBuilder::connect(any()));
    is_send(Link::renew_if_due(any()));
    is_send(Links::check(any(), ""));
    is_send(Links::open(any(), ""));
    is_send(Producer::close(any(), any()));
    is_send(Producer::enqueue(any(), any()));
    is_send(Producer::flush(any(), any()));
    is_send(Producer::send(any(), any()));
    is_send(ProducerBuilder::build_transactional(any()));
    is_send(ShareConsumer::close(any()));
    is_send(ShareConsumer::commit(any()));
    is_send(ShareConsumer::recv(any()));
    is_send(ShareConsumer::recv_remaining(any()));
    is_send(Transaction::abort(any()));
    is_send(Transaction::commit(any()));
    is_send(Transaction::enqueue(any(), any()));
    is_send(Transaction::flush(any(), any()));
    is_send(Transaction::send(any(), any()));
    is_send(Transaction::send_offsets::<&str>(any(), any(), []));
    is_send(TransactionalProducer::begin(any()));
    is_send(TransactionalProducer::close(any()));
    is_send(UnknownCommit::commit(any()));
    is_send(Builder::start(any()));
    is_send(Faults::fill_disk(any()));
    is_send(Faults::free_disk(any()));
    is_send(Faults::freeze(any(), any()));
    is_send(Faults::kill(any(), any()));
    is_send(Faults::kill_without_takeover(any(), any()));
    is_send(Faults::rebalance(any(), ""));
    is_send(Faults::restart(any(), any()));
    is_send(Faults::thaw(any(), any()));
    is_send(Server::failed(any()));
    is_send(Server::shutdown(any()));
    is_send(Server::start(any(), any()));
    is_send(Server::temporary());
    is_send(Temporary::failed(any()));
    is_send(Temporary::shutdown(any()));
    is_send(TemporaryBuilder::start(any()));
}
