//! A repository in an S3-compatible store. The variables `AWS_…` name the account, the region and the endpoint.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt;
use futures_util::future::BoxFuture;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey};
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{ClientConfigKey, ObjectStore, ObjectStoreExt, RetryConfig};

use crate::place::Place;

/// The longest request: several chunks share a slow line.
const REQUEST: Duration = Duration::from_secs(300);

/// A request that has timed out is repeated once. The repetition has the first one's signature, so it must not come much later.
const RETRY: Duration = Duration::from_secs(REQUEST.as_secs() + 30);

pub(crate) struct Bucket(PrefixStore<AmazonS3>);

impl Bucket {
    /// `name` is `BUCKET` or `BUCKET/PREFIX`.
    pub(crate) fn new(name: &str) -> io::Result<Self> {
        let (bucket, prefix) = name.split_once('/').unwrap_or((name, ""));
        let retry = RetryConfig {
            retry_timeout: RETRY,
            ..RetryConfig::default()
        };
        // Options are set one by one, because a whole `ClientOptions` would replace those of the environment, such as the proxy.
        let store = AmazonS3Builder::from_env()
            .with_bucket_name(bucket)
            .with_allow_http(true)
            .with_config(
                AmazonS3ConfigKey::Client(ClientConfigKey::Timeout),
                format!("{}s", REQUEST.as_secs()),
            )
            .with_retry(retry)
            .build()
            .map_err(io::Error::other)?;
        Ok(Self(PrefixStore::new(store, prefix)))
    }
}

impl Place for Bucket {
    /// S3 has no lock that ends with its holder's process.
    fn claim(&self) -> io::Result<Box<dyn Send + Sync>> {
        Ok(Box::new(()))
    }

    fn get(&self, key: String) -> BoxFuture<'_, io::Result<Option<Bytes>>> {
        Box::pin(async move {
            match self.0.get(&Path::from(key)).await {
                Ok(found) => found.bytes().await.map(Some).map_err(io::Error::other),
                Err(object_store::Error::NotFound { .. }) => Ok(None),
                Err(error) => Err(io::Error::other(error)),
            }
        })
    }

    fn put(&self, key: String, content: Bytes) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move {
            let put = self.0.put(&Path::from(key), content.into()).await;
            put.map(drop).map_err(io::Error::other)
        })
    }

    fn list(&self, folder: &'static str) -> BoxFuture<'_, io::Result<Vec<String>>> {
        let keys = self
            .0
            .list(Some(&Path::from(folder)))
            .map_ok(|found| found.location.to_string());
        Box::pin(keys.map_err(io::Error::other).try_collect())
    }

    fn delete(&self, key: String) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move { self.0.delete(&Path::from(key)).await.map_err(io::Error::other) })
    }
}
