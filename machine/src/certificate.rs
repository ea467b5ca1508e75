//! A directory with the certificates and private keys of a cluster.
//!
//! The certificate authority has `ca.pem` and `ca.key`. Each node or client has `ROLE-NAME.pem` and
//! `ROLE-NAME.key`. The client of a local cluster has `client.pem` and `client.key`. Key files have
//! mode 0600 from their creation. In a local cluster, each node's files are symbolic links into the
//! directory of its machine. `issued/` archives replaced certificates and the certificates of
//! client files, so that their keys can be revoked.
//!
//! The certificates themselves are built by `dfs_transport::authority`.

use crate::Notes;
use dfs_client::cluster::ClusterFile;
use dfs_client::diagnosis::EXPIRY_WARNING;
use dfs_client::failure::{Failure, FailureKind};
use dfs_client::report::moment::{remaining, utc};
use dfs_client::{Advice, ClientError, ShellCommand, advice, local_file};
use dfs_core::types::id::{NodeName, Role};
use dfs_core::types::time::WallTime;
use dfs_transport::authority::{Authority, AuthorityError, CertificateSummary, describe};
use dfs_transport::identity::IdentityPart;
use dfs_transport::small_file;
use dfs_transport::world::World;
use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// One day. The validity of certificates is given in days.
pub const DAY: Duration = Duration::from_secs(24 * 3600);
/// Certificates that expire within this time are renewed by [`CertificateDirectory::complete`].
const RENEW_BEFORE: Duration = DAY;

/// The advice for an authority that has expired or expires soon.
fn new_authority() -> Advice {
    advice!(
        "create a new authority with {}, reissue all certificates and restart all nodes",
        "certs ca"
    )
}

/// The subdirectory that archives issued certificates.
const ISSUED: &str = "issued";
/// Client name in the client certificate of a local cluster.
const CLIENT: &str = "local";

/// A directory with an authority, and the certificates and keys that it has issued.
#[derive(Clone, Debug)]
pub struct CertificateDirectory {
    path: PathBuf,
    /// Receives warnings.
    notes: Notes,
}

/// The paths of a certificate and its private key, both PEM files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IdentityFiles {
    /// The certificate, in PEM.
    pub certificate: PathBuf,
    /// The private key, in PEM.
    pub key: PathBuf,
}

impl CertificateDirectory {
    /// Refers to the certificate directory at `path`, which need not exist yet.
    pub fn new(path: &Path, notes: Notes) -> CertificateDirectory {
        CertificateDirectory { path: path.to_owned(), notes }
    }

    /// Returns the paths `STEM.pem` and `STEM.key`.
    fn files(&self, stem: &str) -> IdentityFiles {
        let path = |extension| self.path.join(format!("{stem}.{extension}"));
        IdentityFiles { certificate: path("pem"), key: path("key") }
    }

    /// Creates a certificate authority with a new key. Fails if the directory already has one.
    pub fn create_authority(&self, world: &World) -> Result<IdentityFiles, Failure> {
        self.write_authority(Authority::create(world))
    }

    /// Creates the root authority of a cluster that signs its own certificates.
    ///
    /// Fails if the directory already has an authority.
    pub fn create_root(&self, world: &World) -> Result<IdentityFiles, Failure> {
        self.write_authority(Authority::create_root(world))
    }

    /// Saves a newly created authority as `ca.pem` and `ca.key`. Fails if either file exists.
    fn write_authority(
        &self,
        authority: Result<Authority, AuthorityError>,
    ) -> Result<IdentityFiles, Failure> {
        let files = self.files("ca");
        refuse_existing(&files)?;

        let authority = authority.map_err(Failure::other)?;
        self.write(&files, authority.certificate_pem(), &authority.key_pem())?;
        Ok(files)
    }

    /// Reads the authority's certificate and key.
    fn authority(&self) -> Result<Authority, Failure> {
        let files = self.files("ca");
        if !files.certificate.exists() && !files.key.exists() {
            let directory = self.path.display();
            return Err(Failure::not_found(format_args!(
                "there is no certificate authority in {directory}"
            ))
            .hint(advice!(
                "create one with {}",
                ShellCommand::dfs("certs ca").option("--dir", &self.path)
            )));
        }

        Authority::from_pem(&read(&files.certificate)?, &read(&files.key)?).map_err(|cause| {
            // Blame the key file if the key does not match the certificate.
            let path = if matches!(cause, AuthorityError::NotItsKey) {
                files.key
            } else {
                files.certificate
            };
            unusable(&path, &cause)
        })
    }

    /// Returns the authority if it can still issue certificates. Warns if it expires soon.
    pub fn valid_authority(&self, world: &World) -> Result<Authority, Failure> {
        let authority = self.authority()?;
        let now = world.wall_clock.now();
        let expires = inspect(&self.files("ca").certificate)?.not_after;

        match authority_warning(expires, now) {
            Some(warning) if expires <= now => {
                return Err(Failure::local(warning));
            }
            Some(warning) => self.notes.tell(format_args!("warning: {warning}")),
            None => {}
        }
        Ok(authority)
    }

    /// Issues a certificate for a node or client, with a new private key.
    ///
    /// Fails if this role and name already have a certificate.
    pub fn issue(
        &self,
        world: &World,
        role: Role,
        name: &str,
        days: u32,
    ) -> Result<IdentityFiles, Failure> {
        let authority = self.valid_authority(world)?;

        // Issue first: this validates the name before it becomes part of a path.
        let identity = authority.issue(role, name, DAY * days, world.wall_clock.now());
        let identity = identity.map_err(Failure::usage)?;

        let files = self.files(&format!("{role}-{name}"));
        refuse_existing(&files)?;
        self.write(&files, &identity.certificate_pem, &identity.key_pem)?;
        Ok(files)
    }

    /// Renews each certificate in the directory that this authority signed, with a new key.
    ///
    /// Returns the paths of the renewed certificates.
    pub fn renew(&self, world: &World, days: u32) -> Result<Vec<PathBuf>, Failure> {
        let authority = self.valid_authority(world)?;

        let mut renewed_paths = Vec::new();
        for certificate in pem_files(&self.path)? {
            let Ok(pem) = read(&certificate) else { continue };
            if !is_root_of(&authority, &pem) {
                continue;
            }
            // Skip certificates without a role, such as the authority's own.
            let Ok(CertificateSummary { role: Some(role), name, .. }) = describe(&pem) else {
                continue;
            };

            let identity = authority.issue(role, &name, DAY * days, world.wall_clock.now());
            let identity = identity.map_err(Failure::usage)?;
            let files = IdentityFiles { key: certificate.with_extension("key"), certificate };

            // Archive the old certificate, so that its key can still be revoked.
            self.keep(&read(&files.certificate)?)?;
            self.write(&files, &identity.certificate_pem, &identity.key_pem)?;
            renewed_paths.push(files.certificate);
        }
        Ok(renewed_paths)
    }

    /// Creates the authority and the certificates of a client and of `nodes`, if missing.
    ///
    /// Also renews certificates that expire soon. Returns the paths of all new certificates.
    pub fn complete(
        &self,
        world: &World,
        nodes: impl IntoIterator<Item = (Role, String)>,
    ) -> Result<Vec<PathBuf>, Failure> {
        let mut new_paths = Vec::new();
        let authority = self.files("ca");
        if !authority.certificate.exists() && !authority.key.exists() {
            new_paths.push(self.create_authority(world)?.certificate);
        }
        let authority = self.valid_authority(world)?;

        let now = world.wall_clock.now();
        let client = (Role::Admin, CLIENT.to_owned(), self.files("client"));
        let nodes = nodes.into_iter().map(|(role, name)| {
            let files = self.files(&format!("{role}-{name}"));
            (role, name, files)
        });

        for (role, name, files) in std::iter::once(client).chain(nodes) {
            let is_valid = files.key.exists()
                && files.certificate.exists()
                && remaining(inspect(&files.certificate)?.not_after, now) > RENEW_BEFORE;
            if !is_valid {
                let identity = authority.issue(role, &name, DAY * 365, now);
                let identity = identity.map_err(Failure::usage)?;
                self.write(&files, &identity.certificate_pem, &identity.key_pem)?;
                new_paths.push(files.certificate);
            }
        }
        Ok(new_paths)
    }

    /// Archives a certificate in `issued/`, and returns its summary.
    pub fn keep(&self, certificate: &str) -> Result<CertificateSummary, Failure> {
        let summary = describe(certificate).map_err(Failure::other)?;
        let directory = self.path.join(ISSUED);
        create_private(&directory)?;
        local_file::replace(
            &directory.join(format!("{}.pem", summary.key)),
            certificate.as_bytes(),
            0o644,
        )?;
        Ok(summary)
    }

    /// Lists the current and archived certificates of nodes and clients.
    ///
    /// They are sorted by role, name and age.
    pub fn list(&self) -> Result<Vec<CertificateSummary>, Failure> {
        let mut paths = pem_files(&self.path)?;
        let archive = self.path.join(ISSUED);
        if archive.exists() {
            paths.extend(pem_files(&archive)?);
        }

        let mut summaries: Vec<_> = paths.iter().filter_map(|path| inspect(path).ok()).collect();
        summaries.retain(|summary| !summary.is_authority);
        summaries.sort_by_cached_key(|summary| {
            (summary.role, summary.name.clone(), summary.not_before, summary.key)
        });
        summaries.dedup();
        Ok(summaries)
    }

    /// Writes a certificate and its key. If they are symbolic links, writes their targets.
    fn write(&self, files: &IdentityFiles, certificate: &str, key: &str) -> Result<(), Failure> {
        create_private(&self.path)?;

        // Write the key first: a certificate without its key would look complete.
        let target = |path: &PathBuf| path.canonicalize().unwrap_or_else(|_| path.clone());
        local_file::replace(&target(&files.key), key.as_bytes(), 0o600)?;
        local_file::replace(&target(&files.certificate), certificate.as_bytes(), 0o644)
    }

    /// Creates symbolic links to a node's certificate and key in the directory `machine`.
    ///
    /// `machine` is relative to this directory. Existing files are not replaced.
    pub fn link(&self, name: NodeName, machine: &Path) -> Result<(), Failure> {
        let IdentityFiles { certificate, key } = self.files(&name.to_string());
        for link in [certificate, key].iter().filter(|link| link.symlink_metadata().is_err()) {
            let target = machine.join(link.file_name().unwrap_or_default());
            std::os::unix::fs::symlink(target, link).map_err(Failure::cannot("create", link))?;
        }
        Ok(())
    }
}

/// Returns true if `authority` signed the last certificate in `chain`.
///
/// If the cluster issued a certificate itself, the chain ends with the cluster's intermediate
/// certificate.
pub(crate) fn is_root_of(authority: &Authority, chain: &str) -> bool {
    chain.rfind("-----BEGIN").is_some_and(|last| authority.has_issued(&chain[last..]))
}

/// Creates a directory and its missing parents, accessible only to their owner.
pub fn create_private(directory: &Path) -> Result<(), Failure> {
    let result = DirBuilder::new().recursive(true).mode(0o700).create(directory);
    result.map_err(Failure::cannot("create directory", directory))
}

/// Returns the paths of the PEM files in a directory, sorted.
fn pem_files(directory: &Path) -> Result<Vec<PathBuf>, Failure> {
    let entries = std::fs::read_dir(directory).map_err(Failure::cannot("read", directory))?;
    let mut paths: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
    paths.retain(|path| path.extension().is_some_and(|kind| kind == "pem"));
    paths.sort();
    Ok(paths)
}

/// Returns a warning if the authority's certificate has less than 30 days left.
fn authority_warning(expires: WallTime, now: WallTime) -> Option<String> {
    if remaining(expires, now) >= EXPIRY_WARNING {
        return None;
    }

    let state = if expires <= now { "expired at" } else { "is valid only until" };
    Some(format!("the authority's certificate {state} {} UTC; {}", utc(expires), new_authority()))
}

/// Returns a summary of the certificate in a PEM file or a cluster file.
pub fn inspect(path: &Path) -> Result<CertificateSummary, Failure> {
    let pem = match ClusterFile::find(path) {
        Ok(file) => file.certificate.read(IdentityPart::Certificate).map_err(ClientError::from)?,
        Err(_) => read(path)?,
    };
    describe(&pem).map_err(|cause| unusable(path, &cause))
}

fn read(path: &Path) -> Result<String, Failure> {
    small_file::read_text(path).map_err(|cause| {
        let failure = Failure::local_file("read", path, &cause);
        if cause.kind() == io::ErrorKind::NotFound {
            Failure { kind: FailureKind::NotFound, ..failure }
        } else {
            failure
        }
    })
}

fn unusable(path: &Path, cause: &AuthorityError) -> Failure {
    Failure::local(format_args!("{}: {cause}", path.display()))
}

/// Fails if the certificate or the key already exists.
fn refuse_existing(files: &IdentityFiles) -> Result<(), Failure> {
    match [&files.certificate, &files.key].into_iter().find(|path| path.symlink_metadata().is_ok())
    {
        Some(path) => {
            Err(Failure::already_exists(format_args!("{} already exists", path.display()))
                .hint("remove it first, or use another directory with --dir"))
        }
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dfs_transport::identity::Identity;
    use dfs_transport::world::WallClock;
    use std::os::unix::fs::PermissionsExt;

    #[tokio::test]
    async fn only_certificates_of_the_own_authority_are_renewed() {
        let world = World::production("test");
        let own = tempfile::tempdir().unwrap();
        let other = tempfile::tempdir().unwrap();
        // `complete` gives each directory its own CA and a `client.pem`.
        for directory in [&own, &other] {
            CertificateDirectory::new(directory.path(), Notes(|_| ()))
                .complete(&world, [])
                .unwrap();
        }
        std::fs::copy(other.path().join("client.pem"), own.path().join("stranger.pem")).unwrap();

        assert_eq!(
            CertificateDirectory::new(own.path(), Notes(|_| ())).renew(&world, 30).unwrap(),
            [own.path().join("client.pem")]
        );
    }

    struct StoppedClock(WallTime);

    impl WallClock for StoppedClock {
        fn now(&self) -> WallTime {
            self.0
        }

        fn since_boot(&self) -> Duration {
            Duration::ZERO
        }
    }

    /// When the CA's certificate expires, warnings and errors name the CA as the cause.
    #[tokio::test]
    async fn the_end_of_the_authority_is_not_taken_for_the_end_of_a_certificate() {
        let world = World::production("test");
        let parent = tempfile::tempdir().unwrap();
        let directory = CertificateDirectory::new(parent.path(), Notes(|_| ()));
        directory.complete(&world, []).unwrap();

        let ca = directory.files("ca").certificate;
        let ca_expiry = inspect(&ca).unwrap().not_after;
        let at =
            |now| World { wall_clock: std::sync::Arc::new(StoppedClock(now)), ..world.clone() };

        // One second before the CA expires, a renewal for 365 days succeeds with a warning.
        let just_before_expiry = WallTime(ca_expiry.0 - 1000);
        directory.renew(&at(just_before_expiry), 365).unwrap();
        let warning = authority_warning(ca_expiry, just_before_expiry).unwrap();
        assert!(warning.contains("authority's certificate is valid only until"), "{warning}");
        assert_eq!(authority_warning(ca_expiry, world.wall_clock.now()), None);

        // Once the CA has expired, both renewing and issuing fail.
        assert!(
            directory
                .renew(&at(ca_expiry), 365)
                .unwrap_err()
                .message
                .contains("authority's certificate expired")
        );
        assert!(
            directory
                .issue(&at(ca_expiry), Role::Client, "me", 365)
                .unwrap_err()
                .message
                .contains("authority's certificate expired")
        );
    }

    #[tokio::test]
    async fn keys_are_for_their_owner_alone() {
        let world = World::production("test");
        let parent = tempfile::tempdir().unwrap();
        let directory = CertificateDirectory::new(&parent.path().join("certs"), Notes(|_| ()));
        directory.complete(&world, [(Role::Metadata, "1".to_owned())]).unwrap();

        for entry in std::fs::read_dir(&directory.path).unwrap() {
            let entry = entry.unwrap();
            let mode = entry.metadata().unwrap().permissions().mode() & 0o777;
            let is_key = entry.path().extension().is_some_and(|kind| kind == "key");
            assert_eq!(mode, if is_key { 0o600 } else { 0o644 }, "{:?}", entry.path());
        }
        assert_eq!(directory.path.metadata().unwrap().permissions().mode() & 0o777, 0o700);

        // A key is refused once its group can read it.
        let files = directory.files("metadata-1");
        let load =
            || Identity::load(&directory.files("ca").certificate, &files.certificate, &files.key);
        load().unwrap();
        std::fs::set_permissions(&files.key, std::fs::Permissions::from_mode(0o640)).unwrap();
        assert!(load().unwrap_err().to_string().contains("chmod 600"));
    }

    /// An existing CA or certificate is never overwritten, and invalid names are refused.
    #[tokio::test]
    async fn what_exists_is_not_replaced() {
        let world = World::production("test");
        let parent = tempfile::tempdir().unwrap();
        let directory = CertificateDirectory::new(parent.path(), Notes(|_| ()));
        let no_authority = directory.issue(&world, Role::Client, "me", 365).unwrap_err();
        assert_eq!(no_authority.kind, FailureKind::NotFound);

        directory.create_authority(&world).unwrap();
        assert_eq!(
            directory.create_authority(&world).unwrap_err().kind,
            FailureKind::AlreadyExists
        );

        directory.issue(&world, Role::Client, "me", 365).unwrap();
        let duplicate = directory.issue(&world, Role::Client, "me", 365).unwrap_err();
        assert_eq!(duplicate.kind, FailureKind::AlreadyExists);

        // A name must not be a path, and a node's name must be a number.
        assert!(directory.issue(&world, Role::Client, "../me", 365).is_err());
        assert!(directory.issue(&world, Role::Storage, "one", 365).is_err());
    }

    #[tokio::test]
    async fn completing_makes_what_is_missing_and_renews_what_expires() {
        let world = World::production("test");
        let parent = tempfile::tempdir().unwrap();
        let directory = CertificateDirectory::new(parent.path(), Notes(|_| ()));
        let nodes = || [(Role::Storage, "1".to_owned()), (Role::Storage, "2".to_owned())];

        // The first call creates four certificates: for the CA, the client and both nodes.
        assert_eq!(directory.complete(&world, nodes()).unwrap().len(), 4);
        assert_eq!(directory.complete(&world, nodes()).unwrap(), Vec::<PathBuf>::new());

        // Give node 1 a certificate that expires in one day, and delete the key of node 2.
        let expiring_files = directory.files("storage-1");
        std::fs::remove_file(&expiring_files.certificate).unwrap();
        std::fs::remove_file(&expiring_files.key).unwrap();
        directory.issue(&world, Role::Storage, "1", 1).unwrap();
        std::fs::remove_file(directory.files("storage-2").key).unwrap();
        assert_eq!(directory.complete(&world, nodes()).unwrap().len(), 2);
    }
}
