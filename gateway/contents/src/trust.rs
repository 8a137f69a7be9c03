//! Which notebooks show their outputs with their scripts: those that a client of this cluster has vouched for, as they are.
//!
//! Jupyter signs them in a database of its user. Here the signature is beside the checkpoint, where every gateway finds it.

use std::fs;

use nbos_web::Error;

use crate::checkpoints::Sidecar;
use crate::resolve::failed;
use crate::{ApiPath, Contents};

/// Signs notebooks. Who knows the cluster's token could save them as trusted anyway.
#[derive(Debug)]
pub(crate) struct Signer([u8; 32]);

impl Signer {
    pub(crate) fn new(token: &str) -> Self {
        Self(blake3::derive_key("nbos 2026 trusted notebooks", token.as_bytes()))
    }

    fn sign(&self, text: &[u8]) -> blake3::Hash {
        blake3::keyed_hash(&self.0, text)
    }
}

impl Contents {
    /// Vouches for a notebook as it is.
    pub(crate) fn trust(&self, path: &ApiPath) -> Result<(), Error> {
        self.begin_change(path)?;
        let place = self.existing_file(path)?;
        let known = fs::metadata(&place).map_err(failed(path))?;
        self.sign(path, &self.read(path, &place, &known)?)
    }

    pub(crate) fn sign(&self, path: &ApiPath, text: &[u8]) -> Result<(), Error> {
        let signature = self.place_of(Sidecar::Signature, path)?;
        let made = fs::create_dir_all(signature.with_file_name(""));
        made.and_then(|()| fs::write(signature, self.signer.sign(text).to_hex().as_bytes()))
            .map_err(failed(path))
    }

    pub(crate) fn is_signed(&self, path: &ApiPath, text: &[u8]) -> bool {
        let kept = self.read_note(Sidecar::Signature, path);
        let kept = kept.and_then(|kept| blake3::Hash::from_hex(kept).ok());
        kept.is_some_and(|kept| kept == self.signer.sign(text))
    }
}
