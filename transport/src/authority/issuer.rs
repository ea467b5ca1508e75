//! The root of a cluster that signs certificates, and its intermediate authority, the issuer. See ADR 0048.

use super::{Authority, AuthorityError, authority_params, certificate_der, peer_params, set_validity};
use crate::identity::{HISTORY_PREFIX, PeerIdentity, TrustDomain, authority_domain, is_recovery_root};
use crate::key::OwnKey;
use crate::world::World;
use dfs_core::checksum::Digest;
use dfs_core::encoding;
use dfs_core::id::{History, Role};
use dfs_core::limit::CERTIFICATE_VALIDITY_MS;
use dfs_core::model::{KeyHolder, PublicKey, SetIssuer};
use dfs_core::time::WallTime;
use dfs_core::wire::metadata::CertificateChain;
use rcgen::{CertificateParams, DnType, KeyPair, PKCS_ED25519, PublicKeyData, SerialNumber, SignatureAlgorithm};
use rustls::pki_types::CertificateDer;
use std::time::Duration;

/// How long a root and its issuers are valid: 50 years. Every machine trusts the root, so nothing can replace it.
const ROOT_VALIDITY: Duration = Duration::from_secs(50 * 365 * 24 * 3600);
/// How long before its creation a certificate is valid: since 1970. A clock that is far ahead causes a renewal, and that certificate
/// must still work when the clock is right again.
const BACKDATING: Duration = Duration::MAX;

impl Authority {
    /// Creates the root of a new cluster.
    ///
    /// # Errors
    /// [`AuthorityError::Creating`] if no key can be generated.
    pub fn create_root(world: &World) -> Result<Authority, AuthorityError> {
        Authority::self_signed(world, ROOT_VALIDITY, 1)
    }

    /// Returns the content of the file `recovery.key`: the private key and the certificate.
    #[must_use]
    pub fn recovery_pem(&self) -> String {
        self.key_pem() + self.certificate_pem()
    }

    /// Reads what [`Authority::recovery_pem`] returns.
    ///
    /// # Errors
    /// [`AuthorityError::NotARoot`].
    pub fn from_recovery_pem(text: &str) -> Result<Authority, AuthorityError> {
        let is_root = certificate_der(text).is_ok_and(|der| is_recovery_root(&der));
        Authority::from_pem(text, text).ok().filter(|_| is_root).ok_or(AuthorityError::NotARoot)
    }

    /// Creates an issuer with a new key, for a cluster whose metadata has this `history`.
    ///
    /// # Errors
    /// The certificate cannot be created.
    pub fn new_issuer(&self, world: &World, history: History) -> Result<SetIssuer, AuthorityError> {
        let key = OwnKey::generate(world);
        let id = key.public().id();
        let mut params = authority_params(self.domain, &format!("dfs issuer {id}"), 0)?;
        params.distinguished_name.push(DnType::OrganizationalUnitName, format!("{HISTORY_PREFIX}{}", history.0));
        params.use_authority_key_identifier_extension = true;
        set_validity(&mut params, world.wall_clock.now(), ROOT_VALIDITY, BACKDATING)?;
        let certificate = params.signed_by(&key.pair(), &self.issuer).map_err(AuthorityError::Creating)?;
        Ok(SetIssuer { certificate: certificate.der().to_vec(), id, key: key.0 })
    }

    /// Certifies a key without an issuer, for a year. Its holder exchanges the certificate for one of the cluster.
    ///
    /// # Errors
    /// The name is invalid.
    pub fn certify(
        &self,
        holder: &KeyHolder,
        key: PublicKey,
        now: WallTime,
    ) -> Result<CertificateChain, AuthorityError> {
        let mut params = peer_params(&PeerIdentity::new(self.domain, holder.role, &holder.name)?)?;
        if let Some(host) = &holder.host {
            params.distinguished_name.push(DnType::OrganizationalUnitName, host.as_str());
        }
        Ok(vec![sign(&self.issuer, params, key, now, Duration::from_millis(CERTIFICATE_VALIDITY_MS))?])
    }
}

/// The intermediate authority with which a cluster signs.
pub struct Issuer {
    domain: TrustDomain,
    certificate: Vec<u8>,
    signer: rcgen::Issuer<'static, KeyPair>,
}

impl Issuer {
    /// Prepares an issuer for signing.
    ///
    /// # Errors
    /// The certificate is not that of an authority, or the id is not that of the key.
    pub fn new(SetIssuer { certificate, id, key }: SetIssuer) -> Result<Issuer, AuthorityError> {
        let (der, key) = (CertificateDer::from(certificate.as_slice()), OwnKey(key));
        let domain = authority_domain(&der).ok_or(AuthorityError::NotAnAuthority)?;
        if key.public().id() != id {
            return Err(AuthorityError::NotItsKey);
        }
        let signer = rcgen::Issuer::from_ca_cert_der(&der, key.pair()).map_err(AuthorityError::Creating)?;
        Ok(Issuer { domain, certificate, signer })
    }

    /// Certifies a key for a year from `now`.
    ///
    /// # Errors
    /// The name is invalid.
    pub fn certify(
        &self,
        role: Role,
        name: &str,
        key: PublicKey,
        now: WallTime,
    ) -> Result<CertificateChain, AuthorityError> {
        self.certify_for(role, name, key, now, Duration::from_millis(CERTIFICATE_VALIDITY_MS))
    }

    /// Like [`Issuer::certify`], for another time than a year.
    ///
    /// # Errors
    /// The name or the validity is invalid.
    pub fn certify_for(
        &self,
        role: Role,
        name: &str,
        key: PublicKey,
        now: WallTime,
        validity: Duration,
    ) -> Result<CertificateChain, AuthorityError> {
        let peer = PeerIdentity::new(self.domain, role, name)?;
        Ok(vec![sign(&self.signer, peer_params(&peer)?, key, now, validity)?, self.certificate.clone()])
    }
}

fn sign(
    signer: &rcgen::Issuer<'static, KeyPair>,
    mut params: CertificateParams,
    key: PublicKey,
    now: WallTime,
    validity: Duration,
) -> Result<Vec<u8>, AuthorityError> {
    set_validity(&mut params, now, validity, BACKDATING)?;
    // The default depends only on the key, which a renewal keeps.
    params.serial_number = Some(SerialNumber::from_slice(&Digest::of(&encoding::encode(&(key, now))).0[..16]));
    Ok(params.signed_by(&SubjectKey(key), signer).map_err(AuthorityError::Creating)?.der().to_vec())
}

struct SubjectKey(PublicKey);

impl PublicKeyData for SubjectKey {
    fn der_bytes(&self) -> &[u8] {
        &self.0.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ED25519
    }
}
