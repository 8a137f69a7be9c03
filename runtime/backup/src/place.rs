//! The store of a repository's bytes: a directory, or a bucket.

use std::io;

use bytes::Bytes;
use futures_util::future::BoxFuture;

use crate::directory::Directory;

/// Files by keys such as `chunks/ab/abcd…`. A file is there whole or not at all.
pub(crate) trait Place: Send + Sync {
    /// Makes the place ready for one writer, who has it for as long as the returned value lives.
    fn claim(&self) -> io::Result<Box<dyn Send + Sync>>;

    fn get(&self, key: String) -> BoxFuture<'_, io::Result<Option<Bytes>>>;

    /// Returns when the file is durable.
    fn put(&self, key: String, content: Bytes) -> BoxFuture<'_, io::Result<()>>;

    /// The keys of all files below a folder.
    fn list(&self, folder: &'static str) -> BoxFuture<'_, io::Result<Vec<String>>>;

    fn delete(&self, key: String) -> BoxFuture<'_, io::Result<()>>;
}

/// `name` is a path, or `s3://BUCKET/PREFIX`.
pub(crate) fn open(name: &str) -> io::Result<Box<dyn Place>> {
    match name.split_once("://") {
        None => Ok(Box::new(Directory::new(std::path::absolute(name)?))),
        #[cfg(feature = "s3")]
        Some(("s3", bucket)) => Ok(Box::new(crate::s3::Bucket::new(bucket)?)),
        #[cfg(not(feature = "s3"))]
        Some(("s3", _)) => Err(io::Error::other("this program was built without the feature `s3`")),
        Some(_) => Err(io::Error::other("it is neither a directory nor s3://BUCKET/PREFIX")),
    }
}
