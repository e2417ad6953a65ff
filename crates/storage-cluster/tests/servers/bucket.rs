//! The calls to S3.

use futures_util::{StreamExt, stream};
use ottla_storage_cluster::objects::{ObjectError, Objects};

use super::site::Site;

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn a_read_ends_with_its_object() {
    let s3 = Site::new().s3();
    s3.put("a/b", vec!["0123".into(), "456".into()]).await.unwrap();
    for (range, expected) in [(0..7, "0123456"), (3..5, "34"), (5..99, "56"), (7..9, ""), (2..2, "")] {
        assert_eq!(s3.get("a/b", range).await.unwrap(), expected);
    }
    s3.delete(Vec::new()).await.unwrap();
    s3.delete(vec!["a/b".into(), "never".into()]).await.unwrap();
    assert!(matches!(s3.get("a/b", 0..1).await, Err(ObjectError::Missing(key)) if key == "a/b"));
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn a_listing_has_pages() {
    let s3 = Site::new().s3();
    let keys = Vec::from_iter((0..1002).map(|number| format!("o/1/{number:04}")));
    let put = async |key: &String| s3.put(key, vec!["x".into()]).await.unwrap();
    stream::iter(&keys).for_each_concurrent(16, &put).await;
    put(&"o/10/0".into()).await;
    assert_eq!(s3.list("o/1", None).await.unwrap(), keys[..1000]);
    assert_eq!(s3.list("o/1", Some(&keys[999])).await.unwrap(), keys[1000..]);
    assert_eq!(s3.list("o/1", Some(&keys[1001])).await.unwrap(), [""; 0]);
    s3.delete(keys).await.unwrap();
    assert_eq!(s3.list("o", None).await.unwrap(), ["o/10/0"]);
}
