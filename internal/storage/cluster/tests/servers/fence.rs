//! The fence: it waits for the writes under way or ends them, and no later write succeeds.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use ottla_records::{LeaderEpoch, ProducerId};
use ottla_storage::{StateStoreError, TopicStore};
use ottla_storage_cluster::meta::{Condition, Lost};
use ottla_testing_internal::{PATIENCE, servers::PostgresServer, time_limit, within};
use parking_lot::Mutex;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, copy},
    net::{TcpListener, TcpStream},
    sync::Notify,
    time::Instant,
};

use super::site::{Member, POSTGRES, Site, all, in_time};

/// The sum of all that [`write`] has added.
const WRITTEN: &str = "SELECT (SELECT count(*) FROM object) + value FROM counter WHERE name = 'producer_ids'";

/// The two ways to write.
#[derive(Clone, Copy, Debug)]
enum Way {
    Commit,
    Change,
}

async fn write(member: &Member, way: Way, seq: i64) -> Result<(), StateStoreError> {
    match way {
        Way::Commit => Ok(member.meta.commit(&[member.object(seq)]).await.map(drop)?),
        Way::Change => member.stores.reserve_producer_ids(1, ProducerId(0)).await.map(drop),
    }
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn the_fence_waits_for_a_write_and_no_later_one_succeeds() {
    let site = Site::new();
    let blocker = site.observer().await;
    let observer = site.observer().await;
    for (number, way) in [(1, Way::Commit), (2, Way::Change)] {
        let member = site.join(number).await;
        let incarnation = member.incarnation;
        blocker.sql("BEGIN; SELECT FROM counter FOR UPDATE").await;
        blocker.sql(&format!("INSERT INTO object VALUES ({}, 1, 0, 0, 0, '', 0)", incarnation.0)).await;
        let fence = async {
            observer.until_blocked(1).await;
            // An incarnation that fences itself ends no backends, so only the lock of the row is at work.
            assert!(!member.meta.fence(incarnation, 0).await.unwrap(), "{way:?}");
            blocker.sql("ROLLBACK").await;
            assert!(
                within(PATIENCE, async || member.meta.fence(incarnation, 0).await.unwrap()).await,
                "the fence"
            );
            assert_eq!(observer.sql(WRITTEN).await, number.to_string());
        };
        tokio::join!(write(&member, way, 1), fence).0.unwrap();
        let refused = write(&member, way, 2).await.unwrap_err();
        assert!(refused.to_string().contains(&*Lost::fenced().0), "{refused}");
        assert_eq!(observer.sql(WRITTEN).await, number.to_string());
        assert!(member.meta.hint().await.is_err(), "the life goes on");
    }
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn a_fence_with_an_old_heartbeat_does_nothing() {
    let site = Site::new();
    let judge = site.join(1).await;
    let other = site.join(2).await;
    other.meta.claim(all(), LeaderEpoch(0)).await.unwrap();
    other.meta.heartbeat(Condition::Normal).await.unwrap();
    assert!(!judge.meta.fence(other.incarnation, 0).await.unwrap());
    write(&other, Way::Commit, 1).await.unwrap();
    assert!(judge.meta.fence(other.incarnation, 1).await.unwrap());
    assert!(other.meta.heartbeat(Condition::Normal).await.is_err());
    assert!(judge.meta.roster().await.unwrap().shards.iter().all(|(owner, _)| owner.is_none()));
    assert_eq!(judge.meta.commits(other.incarnation).await.unwrap(), 1);
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn a_frozen_connection_does_not_hold_up_the_fence() {
    let site = Site::new();
    let judge = site.join(0).await;
    let observer = site.observer().await;
    // Each statement has three messages: Bind, Execute and Sync. A change is BEGIN, the lock, its statement and COMMIT.
    let cases = [
        (Way::Commit, 2, 0),
        (Way::Commit, 2, 1),
        (Way::Change, 5, 0),
        (Way::Change, 6, 0),
        (Way::Change, 6, 8),
        (Way::Change, 8, 0),
        (Way::Change, 10, 0),
    ];
    for (number, case @ (way, messages, bytes)) in (1..).zip(cases) {
        let (address, freezer) = Freezer::start().await;
        let url = PostgresServer::url_at(&[address], &site.database) + "?sslmode=disable";
        let member = Member::join(&url, number).await;
        write(&member, way, 1).await.unwrap();
        *freezer.left.lock() = Some((messages, bytes));
        let fence = async {
            observer
                .until("SELECT node FROM broker JOIN commit_right USING (life) FOR UPDATE SKIP LOCKED", "0")
                .await;
            let began = Instant::now();
            assert!(
                within(PATIENCE, async || judge.meta.fence(member.incarnation, 0).await.unwrap()).await,
                "the fence"
            );
            assert!(began.elapsed() < time_limit(Duration::from_secs(2)), "{case:?}: {:?}", began.elapsed());
            freezer.thaw.notify_one();
        };
        let (written, ()) = in_time(async { tokio::join!(write(&member, way, 2), fence) }).await;
        assert!(written.is_err(), "{case:?}");
        assert_eq!(observer.sql(WRITTEN).await, number.to_string(), "{case:?}");
    }
}

/// A proxy that stops forwarding at a chosen place in the messages of a client.
#[derive(Default)]
struct Freezer {
    /// How many more messages pass, and how many bytes of the next one.
    left: Mutex<Option<(usize, usize)>>,
    thaw: Notify,
}

impl Freezer {
    async fn start() -> (SocketAddr, Arc<Self>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let freezer = Arc::new(Self::default());
        let shared = freezer.clone();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(shared.clone().forward(client));
            }
        });
        (address, freezer)
    }

    async fn forward(self: Arc<Self>, mut client: TcpStream) -> io::Result<()> {
        let mut server = TcpStream::connect(POSTGRES.address()).await?;
        client.set_nodelay(true).and(server.set_nodelay(true))?;
        let (mut requests, mut to_client) = client.split();
        let (mut answers, mut to_server) = server.split();
        let forward = async {
            // The first message has no tag before its length.
            let mut tag = 0;
            loop {
                let mut message = vec![0; tag + 4];
                requests.read_exact(&mut message).await?;
                message.resize(tag + u32::from_be_bytes(message[tag..].try_into().unwrap()) as usize, 0);
                requests.read_exact(&mut message[tag + 4..]).await?;
                tag = 1;
                let mut rest = &message[..];
                if let Some(bytes) = self.count_message() {
                    to_server.write_all(&rest[..bytes]).await?;
                    rest = &rest[bytes..];
                    self.thaw.notified().await;
                }
                to_server.write_all(rest).await?;
            }
        };
        tokio::select! {
            ended = forward => ended,
            ended = copy(&mut answers, &mut to_client) => ended.map(drop),
        }
    }

    /// Returns the place in this message at which to freeze, if any.
    fn count_message(&self) -> Option<usize> {
        let mut left = self.left.lock();
        let (messages, bytes) = left.take()?;
        *left = messages.checked_sub(1).map(|messages| (messages, bytes));
        (messages == 0).then_some(bytes)
    }
}
