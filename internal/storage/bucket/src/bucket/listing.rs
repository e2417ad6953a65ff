//! Lists keys in order.

use std::vec;

use ottla_storage::{BucketCall, MoreKeys, first_keys};

use super::{Bucket, BucketError};

impl Bucket {
    /// The keys below `prefix/` that follow `after`, in order. A page is requested only when it is needed.
    pub fn list(&self, prefix: &str, after: Option<&str>) -> Listing {
        Listing {
            bucket: self.clone(),
            prefix: Some(prefix.into()),
            after: after.map(Into::into),
            page: vec::IntoIter::default(),
        }
    }
}

/// Keys in order. It ends after an error.
#[derive(Debug)]
pub struct Listing {
    bucket: Bucket,
    /// `None` after the end.
    prefix: Option<String>,
    after: Option<String>,
    page: vec::IntoIter<String>,
}

impl Iterator for Listing {
    type Item = Result<String, BucketError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.page.as_slice().is_empty() {
            let prefix = self.prefix.take()?;
            let after = self.after.take();
            let wanted = prefix.clone();
            let page = self.bucket.start(|requests| async move {
                let requests = &requests;
                let wanted = &wanted;
                let after = after.as_deref();
                let request = |token: Option<String>| async move {
                    requests
                        .send(BucketCall::List, &|| {
                            requests.objects.list_page(wanted, after, token.as_deref())
                        })
                        .await
                };
                first_keys(request).await
            });
            let page = match page.wait() {
                Ok(page) => page,
                Err(error) => return Some(Err(error)),
            };
            self.prefix = (page.more != MoreKeys::None).then_some(prefix);
            self.after = page.keys.last().cloned();
            self.page = page.keys.into_iter();
        }
        self.page.next().map(Ok)
    }
}
