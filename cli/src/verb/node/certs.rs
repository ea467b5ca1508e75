//! `certs`: creates and shows certificates.

use crate::command::failure::Failure;
use crate::command::runtime;
use crate::lab::launcher::Shape;
use crate::local::certificate::{self, CertificateDirectory};
use crate::view::moment::{span, utc};
use crate::view::output::print;
use crate::view::table::labelled;
use clap::{Args, Subcommand};
use dfs_core::id::Role;
use dfs_core::time::WallTime;
use std::path::{Path, PathBuf};

const EXAMPLES: &str = "\
Examples:
  dfs-cli certs ca
  dfs-cli certs issue --role metadata --name 1
  dfs-cli certs show certs/metadata-1.pem

Whoever has ca.key can act as any node or client: keep it off the nodes.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct CertsArgs {
    #[command(subcommand)]
    verb: CertsVerb,
}

#[derive(Debug, Subcommand)]
enum CertsVerb {
    /// Create all missing certificates for a cluster and a client
    #[command(after_help = "Example:\n  dfs-cli certs dev --dir certs -m 3 -s 5")]
    Dev {
        /// Directory for the certificates
        #[arg(long, value_name = "DIR", default_value = "certs")]
        dir: PathBuf,
        /// Number of metadata nodes
        #[arg(short, long, value_name = "N", default_value_t = 3)]
        metadata: u16,
        /// Number of storage nodes
        #[arg(short, long, value_name = "N", default_value_t = 3)]
        storage: u16,
    },
    /// Create a certificate authority
    #[command(after_help = "Example:\n  dfs-cli certs ca --dir certs")]
    Ca {
        /// Directory for the certificate and its key
        #[arg(long, value_name = "DIR", default_value = "certs")]
        dir: PathBuf,
    },
    /// Issue a certificate with a new key
    #[command(after_help = "Examples:\n  dfs-cli certs issue --role storage --name 4\n  \
                                        dfs-cli certs issue --role client --name alice --days 30")]
    Issue {
        /// Role of the certificate's owner: metadata, storage, client or admin
        #[arg(long)]
        role: Role,
        /// Number of the node, or name of the client
        #[arg(long)]
        name: String,
        /// Number of days for which the certificate is valid
        #[arg(long, value_name = "N", default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=36_500))]
        days: u32,
        /// Directory that contains the certificate authority; the new certificate is written there
        #[arg(long, value_name = "DIR", default_value = "certs")]
        dir: PathBuf,
    },
    /// Replace all certificates and keys in a directory by new ones, except those of the authority
    #[command(
        after_help = "Example:\n  dfs-cli certs renew --dir certs\n\nCopy each .pem and .key that is still needed to its machine. Running nodes use them within ten seconds."
    )]
    Renew {
        /// Number of days for which the certificates are valid
        #[arg(long, value_name = "N", default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=36_500))]
        days: u32,
        /// Directory with the authority and the certificates
        #[arg(long, value_name = "DIR", default_value = "certs")]
        dir: PathBuf,
    },
    /// Show the contents of a certificate
    #[command(after_help = "Example:\n  dfs-cli certs show certs/metadata-1.pem")]
    Show {
        /// Certificate file (PEM)
        file: PathBuf,
    },
}

impl CertsArgs {
    pub fn run(self) -> Result<(), Failure> {
        let created = |path: &Path| format!("created {}\n", path.display());
        runtime::run(async |world| match self.verb {
            CertsVerb::Dev { dir, metadata, storage } => {
                let nodes = Shape::new(metadata, storage)?.names().map(|name| (name.role, name.id.to_string()));
                let paths = CertificateDirectory::new(&dir).complete(&world, nodes)?;
                if paths.is_empty() {
                    return print(format_args!("all certificates exist in {}\n", dir.display()));
                }
                print(paths.iter().map(|path| created(path)).collect::<String>())
            }
            CertsVerb::Ca { dir } => {
                let files = CertificateDirectory::new(&dir).create_authority(&world)?;
                print(created(&files.certificate) + &created(&files.key))
            }
            CertsVerb::Issue { role, name, days, dir } => {
                let files = CertificateDirectory::new(&dir).issue(&world, role, &name, days)?;
                print(created(&files.certificate) + &created(&files.key))
            }
            CertsVerb::Renew { days, dir } => {
                let paths = CertificateDirectory::new(&dir).renew(&world, days)?;
                print(paths.iter().map(|path| format!("renewed {}\n", path.display())).collect::<String>())
            }
            CertsVerb::Show { file } => show(&file, world.wall_clock.now()),
        })
    }
}

fn show(file: &Path, now: WallTime) -> Result<(), Failure> {
    let certificate = certificate::inspect(file)?;
    let owner = match certificate.role {
        Some(role) if !certificate.is_authority => format!("{role} {}", certificate.name),
        _ => "certificate authority".to_owned(),
    };
    let state = match certificate::remaining(certificate.not_after, now) {
        _ if now < certificate.not_before => "not valid yet".to_owned(),
        left if left.is_zero() => "expired".to_owned(),
        left => format!("{} left", span(left)),
    };
    print(labelled([
        ("owner", owner),
        ("domain", certificate.domain.to_string()),
        ("from", format!("{} UTC", utc(certificate.not_before))),
        ("until", format!("{} UTC ({state})", utc(certificate.not_after))),
        ("SHA-256", certificate.fingerprint.to_string()),
    ]))
}
