//! Persistent storage of an identity, so that a running process can load and save renewals.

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

/// The paths of the PEM files that contain an identity.
struct PemFiles {
    authority: PathBuf,
    certificate: PathBuf,
    key: PathBuf,
}

impl PemFiles {
    fn read(authority: &Path, certificate: &Path, key: &Path) -> Result<Identity, IdentityError> {
        Identity::from_pem(
            &IdentityPart::Authority.read(authority)?,
            &IdentityPart::Certificate.read(certificate)?,
            &IdentityPart::Key.read(key)?,
        )
    }
}

impl IdentityStore for PemFiles {
    fn load(&self) -> Result<Identity, StoreError> {
        Ok(PemFiles::read(&self.authority, &self.certificate, &self.key)?)
    }

    fn save(&self, certificate_pem: &str) -> Result<(), StoreError> {
        Ok(replace_file(&self.certificate, certificate_pem)?)
    }
}

impl Identity {
    /// Reads the authority's certificate, the local certificate and its key from PEM files.
    ///
    /// An endpoint with this identity reloads the files regularly, to pick up a renewed
    /// certificate.
    ///
    /// # Errors
    /// [`IdentityError`] says which file cannot be used, and why.
    pub fn load(
        authority: &Path,
        certificate: &Path,
        key: &Path,
    ) -> Result<Identity, IdentityError> {
        // Store absolute paths, because the process may change its working directory.
        let absolute = |path: &Path| std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        let store = PemFiles {
            authority: absolute(authority),
            certificate: absolute(certificate),
            key: absolute(key),
        };

        Ok(PemFiles::read(authority, certificate, key)?.with_store(store))
    }

    /// Sets the store in which endpoints load and save this identity's renewed certificates.
    ///
    /// Has no effect if the identity already has a store.
    #[must_use]
    pub fn with_store(self, store: impl IdentityStore) -> Identity {
        self.0.store.get_or_init(|| Arc::new(store));
        self
    }

    pub(crate) fn store(&self) -> Option<Arc<dyn IdentityStore>> {
        self.0.store.get().cloned()
    }
}

/// Replaces the content of an existing file atomically and durably.
///
/// The file keeps its mode and owner. Several processes may replace it concurrently.
///
/// # Errors
/// The file does not exist, or its directory cannot be written. The error names the path.
pub fn replace_file(path: &Path, text: &str) -> io::Result<()> {
    write_and_rename(path, text).map_err(|error| {
        io::Error::new(error.kind(), format!("cannot write {}: {error}", path.display()))
    })
}

/// Writes `text` to a temporary file next to `path`, and renames it to `path`.
fn write_and_rename(path: &Path, text: &str) -> io::Result<()> {
    static NEXT: AtomicU64 = AtomicU64::new(0);

    // Follow symbolic links, so that the rename replaces their target.
    let target = path.canonicalize()?;
    let old_metadata = path.metadata()?;

    let extension = format!("{}-{}.new", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
    let temporary_path = target.with_added_extension(extension);
    let mut file =
        File::options().write(true).create_new(true).mode(0o600).open(&temporary_path)?;

    let outcome = write_replacement(&mut file, &old_metadata, text)
        .and_then(|()| fs::rename(&temporary_path, &target));
    if outcome.is_err() {
        let _ = fs::remove_file(&temporary_path);
        return outcome;
    }

    // Sync the directory to make the rename durable.
    File::open(target.parent().unwrap_or(&target))?.sync_all()
}

/// Gives `file` the old file's owner, group and mode, and writes `text` to it durably.
fn write_replacement(file: &mut File, old_metadata: &fs::Metadata, text: &str) -> io::Result<()> {
    if file.metadata()?.uid() != old_metadata.uid() {
        fchown(&*file, Some(old_metadata.uid()), Some(old_metadata.gid()))?;
    } else {
        // Others may read the file through its group. This fails only if the owner is no member.
        let _ = fchown(&*file, None, Some(old_metadata.gid()));
    }
    file.set_permissions(old_metadata.permissions())?;

    file.write_all(text.as_bytes())?;
    file.sync_all()
}
