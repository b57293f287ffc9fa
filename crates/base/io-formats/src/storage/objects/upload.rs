//! Streaming upload of an object, without a temporary file.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::Arc;

use object_store::{MultipartUpload, ObjectStoreExt as _};

use super::claim::{CLAIM_TIMEOUT, lacks_conditions, publish_once};
use super::{Objects, explain};
use crate::limits;
use crate::objects::Pending;
use crate::storage::{Created, Storage as _, StorageError};

/// An upload in progress. The object appears only when the upload is finished.
#[derive(Debug)]
pub struct Upload {
    storage: Objects,
    name: String,
    part: Vec<u8>,
    part_bytes: usize,
    /// The multipart upload, once the data exceeds one part.
    upload: Option<Box<dyn MultipartUpload>>,
    sending: VecDeque<Pending<()>>,
}

impl Upload {
    pub(in crate::storage) fn begin(
        location: &str,
        name: &str,
        bytes: u64,
    ) -> Result<Self, StorageError> {
        Ok(Self::of(Objects::open(location)?, name, bytes))
    }

    pub(super) fn of(storage: Objects, name: &str, bytes: u64) -> Self {
        // Size the parts so that twice the expected size fits within the part limit.
        let part_bytes = storage.part_bytes.max(2 * bytes / limits::PARTS_MAX);
        let part_bytes = usize::try_from(part_bytes).unwrap_or(usize::MAX);
        Self {
            storage,
            name: name.to_owned(),
            part: Vec::new(),
            part_bytes,
            upload: None,
            sending: VecDeque::new(),
        }
    }

    /// Sends all parts, so that [`Self::finish`] takes one request. Nothing may be written afterwards.
    ///
    /// # Errors
    ///
    /// If a part cannot be sent.
    pub fn send_rest(&mut self) -> Result<(), StorageError> {
        if self.upload.is_some() && !self.part.is_empty() {
            let part = std::mem::take(&mut self.part);
            self.send(part)?;
        }
        while let Some(part) = self.sending.pop_front() {
            self.wait(&part)?;
        }
        Ok(())
    }

    /// Completes the object.
    ///
    /// # Errors
    ///
    /// If the upload fails. The object is then not created.
    pub fn finish(mut self) -> Result<(), StorageError> {
        self.send_rest()?;
        let Some(mut upload) = self.upload.take() else {
            return self.storage.put(&self.name, std::mem::take(&mut self.part));
        };
        self.storage.ask(async move {
            let completed = upload.complete().await.map(drop);
            if completed.is_err() {
                // If this fails too, the bucket's lifecycle rules remove the parts.
                let _kept = upload.abort().await;
            }
            completed
        })
    }

    /// As [`Self::finish`], but does not replace an existing object. That is atomic among the
    /// callers of this method, if the store has conditional writes.
    ///
    /// # Errors
    ///
    /// As [`Self::finish`].
    pub fn finish_new(mut self) -> Result<Created, StorageError> {
        self.send_rest()?;
        let (storage, name) = (self.storage.clone(), self.name.clone());
        publish_once(&storage, &name, CLAIM_TIMEOUT, || {
            if self.upload.is_none() {
                match self.storage.create(&self.name, &self.part) {
                    Err(error) if lacks_conditions(&error) => {}
                    created => return created,
                }
            }
            self.finish().map(|()| Created::New)
        })
    }

    fn wait(&self, part: &Pending<()>) -> Result<(), StorageError> {
        let sent = part.wait();
        sent.map_err(|error| explain(&self.storage.location, &error))
    }

    fn send(&mut self, part: Vec<u8>) -> Result<(), StorageError> {
        if self.sending.len() == limits::PARTS_AT_ONCE
            && let Some(part) = self.sending.pop_front()
        {
            self.wait(&part)?;
        }
        let upload = match &mut self.upload {
            Some(upload) => upload,
            none => {
                let (store, key) = (Arc::clone(&self.storage.store), self.storage.key(&self.name));
                let begun = async move { store.put_multipart(&key).await };
                none.insert(self.storage.ask(begun)?)
            }
        };
        let request = upload.put_part(part.into());
        let pending = Pending::start(self.storage.runtime, request);
        self.sending.push_back(pending);
        Ok(())
    }
}

impl Write for Upload {
    /// An error holds a [`StorageError`].
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.part.len() == self.part_bytes {
            let part = std::mem::take(&mut self.part);
            self.send(part).map_err(io::Error::other)?;
        }
        let count = bytes.len().min(self.part_bytes - self.part.len());
        self.part.extend_from_slice(&bytes[..count]);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        self.sending.clear();
        if let Some(mut upload) = self.upload.take() {
            // Abort, or the parts take up invisible space.
            let _kept = self.storage.ask(async move { upload.abort().await });
        }
    }
}
