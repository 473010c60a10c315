//! Only systemd keeps descriptors while a service restarts, so there is never a store.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use super::descriptors::Descriptor;

/// The descriptors that the service manager has passed to this process, by name.
pub type Inherited = BTreeMap<String, Descriptor>;

/// Always empty.
#[must_use]
pub fn inherit() -> Inherited {
    Inherited::new()
}

/// Has no values.
#[derive(Debug)]
pub enum DescriptorStore {}

impl DescriptorStore {
    /// Always `None`.
    ///
    /// # Errors
    /// None.
    pub fn open(_waiting_max: usize) -> io::Result<Option<Self>> {
        Ok(None)
    }

    /// Cannot be called.
    pub fn add<T>(&self, _name: &str, _descriptor: Arc<T>) {
        match *self {}
    }

    /// Cannot be called.
    pub fn remove(&self, _name: &str) {
        match *self {}
    }

    /// Cannot be called.
    pub fn close(self) {
        match self {}
    }
}

/// A file in memory, for the store. There is nothing to keep in it.
#[derive(Debug)]
pub struct MemoryFile(());

impl MemoryFile {
    /// # Errors
    /// Always [`io::ErrorKind::Unsupported`], like all other methods.
    pub fn create(_name: &str) -> io::Result<Self> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Fails.
    pub fn read_at(&self, _buffer: &mut [u8], _offset: u64) -> io::Result<usize> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Fails.
    pub fn write_all_at(&self, _bytes: &[u8], _offset: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Fails.
    pub fn erase(&self, _offset: u64, _length: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

impl From<Descriptor> for MemoryFile {
    fn from(_descriptor: Descriptor) -> Self {
        Self(())
    }
}
