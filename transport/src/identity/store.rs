//! Where an identity is kept, so that a running process can read a renewed certificate, and save one.

use super::{Identity, IdentityError, IdentityPart};
use std::error::Error;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Why an [`IdentityStore`] cannot be used.
pub type StoreError = Box<dyn Error + Send + Sync>;

/// The files of an identity. Both methods block the thread.
pub trait IdentityStore: Send + Sync + 'static {
    /// Reads the identity again.
    fn load(&self) -> Result<Identity, StoreError>;
    /// Replaces the certificate by one for the same key, atomically and durably.
    fn save(&self, certificate_pem: &str) -> Result<(), StoreError>;
}

/// The paths of the authority's certificate, the own certificate and the private key.
struct PemFiles([PathBuf; 3]);

impl PemFiles {
    fn read([authority, certificate, key]: [&Path; 3]) -> Result<Identity, IdentityError> {
        Identity::from_pem(
            &IdentityPart::Authority.read(authority)?,
            &IdentityPart::Certificate.read(certificate)?,
            &IdentityPart::Key.read(key)?,
        )
    }
}

impl IdentityStore for PemFiles {
    fn load(&self) -> Result<Identity, StoreError> {
        Ok(PemFiles::read(self.0.each_ref().map(PathBuf::as_path))?)
    }

    fn save(&self, certificate_pem: &str) -> Result<(), StoreError> {
        Ok(replace_file(&self.0[1], certificate_pem)?)
    }
}

impl Identity {
    /// Reads the authority's certificate, the local certificate and the local private key from PEM files. An
    /// endpoint with this identity reads them again regularly, and uses a renewed certificate.
    ///
    /// # Errors
    /// [`IdentityError`] says which file cannot be used, and why.
    pub fn load(authority: &Path, certificate: &Path, key: &Path) -> Result<Identity, IdentityError> {
        let paths = [authority, certificate, key];
        // The process may change its working directory.
        let absolute = paths.map(|path| std::path::absolute(path).unwrap_or_else(|_| path.to_owned()));
        Ok(PemFiles::read(paths)?.with_store(PemFiles(absolute)))
    }

    /// Makes endpoints with this identity read and save renewed certificates there. An identity keeps its first store.
    #[must_use]
    pub fn with_store(self, store: impl IdentityStore) -> Identity {
        self.0.store.get_or_init(|| Arc::new(store));
        self
    }

    pub(crate) fn store(&self) -> Option<Arc<dyn IdentityStore>> {
        self.0.store.get().cloned()
    }
}

/// Replaces the content of an existing file atomically and durably. It keeps its mode and its owner. Other processes may do the same at once.
///
/// # Errors
/// The file does not exist, or its directory cannot be written. The error names the path.
pub fn replace_file(path: &Path, text: &str) -> io::Result<()> {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    let replace = || {
        let (path, old) = (path.canonicalize()?, path.metadata()?);
        let temporary =
            path.with_added_extension(format!("{}-{}.new", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed)));
        let mut file = File::options().write(true).create_new(true).mode(0o600).open(&temporary)?;
        let mut write = || {
            if file.metadata()?.uid() != old.uid() {
                fchown(&file, Some(old.uid()), Some(old.gid()))?;
            }
            file.set_permissions(old.permissions())?;
            file.write_all(text.as_bytes())?;
            file.sync_all()?;
            fs::rename(&temporary, &path)
        };
        write().inspect_err(|_| drop(fs::remove_file(&temporary)))?;
        File::open(path.parent().unwrap_or(&path))?.sync_all()
    };
    replace()
        .map_err(|error: io::Error| io::Error::new(error.kind(), format!("cannot write {}: {error}", path.display())))
}
