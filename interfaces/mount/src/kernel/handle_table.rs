//! Numbers the open files and directories for the kernel.

use crate::interface::HandleNumber;
use parking_lot::Mutex;
use rustix::io::Errno;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Open files or directories, by the numbers that the kernel uses for them.
pub struct HandleTable<T>(Mutex<BTreeMap<u64, Arc<T>>>);

impl<T> HandleTable<T> {
    pub fn new() -> HandleTable<T> {
        HandleTable(Mutex::default())
    }

    /// Adds an open file or directory under a number above all those in use, and returns the
    /// number.
    pub fn insert(&self, value: T) -> HandleNumber {
        let mut handles = self.0.lock();
        let number = handles.last_key_value().map_or(1, |(last, _)| last + 1);

        handles.insert(number, Arc::new(value));
        HandleNumber(number)
    }

    pub fn get(&self, handle: HandleNumber) -> Result<Arc<T>, Errno> {
        self.0.lock().get(&handle.0).cloned().ok_or(Errno::BADF)
    }

    pub fn remove(&self, handle: HandleNumber) {
        self.0.lock().remove(&handle.0);
    }

    pub fn count(&self) -> usize {
        self.0.lock().len()
    }

    pub fn all(&self) -> Vec<Arc<T>> {
        self.0.lock().values().cloned().collect()
    }
}
