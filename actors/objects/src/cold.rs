//! Cold copies in an S3-compatible store: written in the background, and fetched when no peer has a chunk.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey};
use object_store::path::Path;
use object_store::{ClientConfigKey, ObjectStoreExt, RetryConfig};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use crate::encoding::{Encoded, Encoding};
use crate::handle::{MAX_CHUNK, blocking};
use crate::options::S3;
use crate::store::Store;
use crate::{BlobId, Error};

/// Chunks that wait to be copied. A chunk that finds the queue full is copied after the next `retain` that keeps it.
const QUEUE: usize = 65_536;
/// Most chunks that are remembered as copied (8 MiB of names). For others, the S3 store is asked again.
const MAX_KNOWN: usize = 262_144;
/// Longest request, for 4 MiB over a slow line.
const REQUEST: Duration = Duration::from_secs(60);
/// How long a failed request is repeated.
const RETRY: Duration = Duration::from_secs(30);

pub(crate) struct Cold {
    remote: AmazonS3,
    prefix: String,
    queue: mpsc::Sender<BlobId>,
    /// Outlives a restart of the loop that copies.
    waiting: tokio::sync::Mutex<mpsc::Receiver<BlobId>>,
    known: Mutex<BTreeSet<BlobId>>,
}

impl Cold {
    pub(crate) fn new(options: &S3) -> Result<Arc<Self>, Error> {
        let retry = RetryConfig {
            retry_timeout: RETRY,
            ..RetryConfig::default()
        };
        let mut builder = AmazonS3Builder::from_env()
            .with_bucket_name(&options.bucket)
            .with_region(&options.region)
            .with_allow_http(true)
            .with_config(
                AmazonS3ConfigKey::Client(ClientConfigKey::Timeout),
                format!("{}s", REQUEST.as_secs()),
            )
            .with_retry(retry);
        if let Some(endpoint) = &options.endpoint {
            builder = builder.with_endpoint(endpoint);
        }
        let (queue, waiting) = mpsc::channel(QUEUE);
        Ok(Arc::new(Self {
            remote: builder.build().map_err(|error| Error::Cold(error.to_string()))?,
            prefix: options.prefix.clone(),
            queue,
            waiting: waiting.into(),
            known: Mutex::default(),
        }))
    }

    /// Copies the queued chunks of the local store, for ever.
    pub(crate) async fn copy_all(self: Arc<Self>, store: Arc<Store>) {
        let mut waiting = self.waiting.lock().await;
        while let Some(id) = waiting.recv().await {
            match self.put(id, &store).await {
                // The chunk was deleted meanwhile, because no session refers to it any more.
                Ok(()) | Err(Error::NotFound(_)) => {}
                Err(error) => tracing::warn!(%id, %error, "no cold copy, it is tried again later"),
            }
        }
    }

    /// Queues a chunk of this node to be copied.
    pub(crate) fn want(&self, id: BlobId) {
        if !self.known.lock().contains(&id) {
            // When the queue is full, the chunk is queued again by the next `retain` that keeps it.
            let _ = self.queue.try_send(id);
        }
    }

    /// How many chunks are known to have a cold copy.
    pub(crate) fn known(&self) -> u64 {
        self.known.lock().len() as u64
    }

    async fn put(&self, id: BlobId, store: &Arc<Store>) -> Result<(), Error> {
        if self.known.lock().contains(&id) {
            return Ok(());
        }
        let path = self.path(&id);
        match self.remote.head(&path).await {
            Ok(_) => {}
            // S3 answers 403 for a missing object to an account that may not list the bucket.
            Err(object_store::Error::NotFound { .. } | object_store::Error::PermissionDenied { .. }) => {
                let store = Arc::clone(store);
                let encoded = blocking(move || store.read_encoded(&id)).await?;
                self.remote
                    .put(&path, encoded.bytes.into())
                    .await
                    .map_err(|error| Error::Cold(error.to_string()))?;
            }
            Err(error) => return Err(Error::Cold(error.to_string())),
        }
        let mut known = self.known.lock();
        if known.len() == MAX_KNOWN {
            known.clear();
        }
        known.insert(id);
        Ok(())
    }

    /// Fetches a chunk into the local store, and returns its length in bytes of content.
    pub(crate) async fn get(&self, id: BlobId, store: &Arc<Store>) -> Result<u64, Error> {
        let failed = |error: object_store::Error| match error {
            object_store::Error::NotFound { .. } => Error::NotFound(id),
            // An account that may not list the bucket gets this for a missing object. Wrong credentials have other codes, and are waited out.
            object_store::Error::PermissionDenied { .. } if error.to_string().contains("<Code>AccessDenied</Code>") => {
                tracing::warn!(%id, "there is no cold copy, or this account lacks s3:GetObject");
                Error::NotFound(id)
            }
            error => Error::Cold(error.to_string()),
        };
        let found = self.remote.get(&self.path(&id)).await.map_err(failed)?;
        let len = found.meta.size;
        if len > MAX_CHUNK {
            return Err(Error::TooLarge { len, limit: MAX_CHUNK });
        }
        let bytes = found.bytes().await.map_err(failed)?;
        let store = Arc::clone(store);
        blocking(move || keep(&store, id, &bytes)).await
    }

    fn path(&self, id: &BlobId) -> Path {
        Path::from(format!("{}/{id}", self.prefix))
    }
}

/// Keeps fetched bytes if they are the chunk, in either encoding. Only the chunk's own name says what the bytes must be, not their name in
/// the S3 store.
fn keep(store: &Store, id: BlobId, bytes: &Bytes) -> Result<u64, Error> {
    for encoding in [Encoding::Raw, Encoding::Zstd] {
        let bytes = bytes.clone();
        let encoded = Encoded { encoding, bytes };
        let Ok(raw) = encoded.decode() else { continue };
        if BlobId::of(&raw) == id {
            let len = raw.len() as u64;
            store.keep(id, &encoded, None, std::time::Instant::now())?;
            return Ok(len);
        }
    }
    Err(Error::Corrupt(id))
}
