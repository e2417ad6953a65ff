//! The statements for stranded objects. `simulation::restores` has the command's rules.

use std::time::Duration;

use ottla_storage_cluster::{
    meta::Database,
    objects::{IncarnationId, ObjectId},
};

use super::site::Site;

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn only_objects_that_nobody_names_or_will_find_are_stranded() {
    let site = Site::new();
    let living = site.join(1).await;
    let ended = site.join(2).await;
    let observer = site.observer().await;
    ended.meta.commit(&[ended.object(1)]).await.unwrap();
    ended.meta.mark_dead(vec![ended.id(2)]).await.unwrap();
    let life = ended.incarnation.0;
    observer.sql(&format!("INSERT INTO segment VALUES (1, 1, 0, {life}, 3, 1, 1, 0, 0, false)")).await;
    assert!(living.meta.fence(ended.incarnation, 0).await.unwrap());
    let unknown = ObjectId { incarnation: IncarnationId(i64::MAX), seq: 1 };
    let all = vec![living.id(1), ended.id(1), ended.id(2), ended.id(3), ended.id(4), unknown];
    let command = ended.stores.connect(IncarnationId(0)).await.unwrap();
    assert_eq!(command.stranded(all.clone()).await.unwrap(), [unknown]);

    observer.sql("UPDATE life SET is_swept = true").await;
    assert_eq!(command.stranded(all.clone()).await.unwrap(), [ended.id(4), unknown]);
    command.free_stranded(all.clone()).await.unwrap();
    assert_eq!(
        living.meta.dead_objects(Duration::ZERO, 0).await.unwrap(),
        [ended.id(2), ended.id(4), unknown]
    );
    assert_eq!(command.stranded(all).await.unwrap(), []);
}
