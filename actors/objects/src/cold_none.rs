//! Stands in for `cold` in a build without the feature `s3`: there are no cold copies, and a node that is configured for them fails to
//! start with an error that says so.

use std::sync::Arc;

use crate::options::S3;
use crate::store::Store;
use crate::{BlobId, Error};

pub(crate) enum Cold {}

impl Cold {
    pub(crate) fn new(_: &S3) -> Result<Arc<Self>, Error> {
        Err(Error::Cold(
            "this program was built without the feature `s3`".to_owned(),
        ))
    }

    pub(crate) async fn copy_all(self: Arc<Self>, _: Arc<Store>) {
        match *self {}
    }

    pub(crate) fn want(&self, _: BlobId) {
        match *self {}
    }

    pub(crate) fn known(&self) -> u64 {
        match *self {}
    }

    pub(crate) async fn get(&self, _: BlobId, _: &Arc<Store>) -> Result<u64, Error> {
        match *self {}
    }
}
