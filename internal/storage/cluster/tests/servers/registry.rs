//! The store of the schema registry.

use futures_util::future::join_all;
use ottla_conformance::{self as conformance, schema};
use ottla_storage::{SchemaKey, SchemaStore};

use super::site::{Member, Site, in_time};

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn a_broker_adds_the_table() {
    let site = Site::new();
    let _first = site.join(1).await;
    let observer = site.observer().await;
    observer.sql("DROP TABLE registry; DELETE FROM counter WHERE name = 'schemas'").await;
    let (new, _other) = tokio::join!(site.join(2), site.join(3));
    in_time(conformance::schemas(&new.stores)).await;
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn one_of_three_brokers_gets_a_revision_and_a_fenced_one_gets_none() {
    let site = Site::new();
    let members = join_all([1, 2, 3].map(|number| site.join(number))).await;
    let [first, second, _] = &members[..] else { unreachable!() };
    for seen in 0..20 {
        let change = async |(id, it): (i32, &Member)| {
            it.stores.change_schemas(seen, vec![schema(id)]).await.unwrap().then_some(SchemaKey::Schema(id))
        };
        let winners = Vec::from_iter(join_all((1..).zip(&members).map(change)).await.into_iter().flatten());
        let rows = first.stores.schema_rows(seen, 10).await.unwrap();
        assert_eq!((rows.len(), vec![rows[0].key.clone()]), (1, winners));
        in_time(first.meta.hint()).await.unwrap();
        assert_eq!(first.meta.roster().await.unwrap().versions.schemas, seen + 1);
    }
    assert!(second.meta.fence(second.incarnation, 0).await.unwrap());
    assert!(second.stores.change_schemas(20, vec![schema(4)]).await.is_err());
    assert_eq!(first.meta.versions().await.unwrap().schemas, 20);
}
