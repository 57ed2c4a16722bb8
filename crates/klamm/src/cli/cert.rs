//! `klamm cert`: generates certificates for development.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use klamm_env::{OsDisk, Umask};
use klamm_node::Env;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType, ExtendedKeyUsagePurpose,
    IsCa, KeyPair, KeyUsagePurpose,
};

use super::{CliError, listing::print};

/// The subcommands of `klamm cert`.
#[derive(Debug, Subcommand)]
pub(crate) enum CertCommand {
    /// Generate a CA, a broker certificate and a client certificate, for development
    #[command(after_help = "\
Examples:
  klamm cert dev
  klamm cert dev --host kafka.test --user alice --out certs

Clients trust the broker through ca.pem. Anyone with these files can impersonate the broker: use them on your own machine only.")]
    Dev(DevArgs),
}

/// The arguments of `klamm cert dev`.
#[derive(Debug, Args)]
pub(crate) struct DevArgs {
    /// A host name or IP address of the broker; may be repeated
    #[arg(long = "host", default_values = ["localhost", "127.0.0.1", "::1"])]
    hosts: Vec<String>,
    /// The common name in the client certificate
    #[arg(long, default_value = "client")]
    user: String,
    /// The output directory
    #[arg(long, value_name = "DIR", default_value = "klamm-certs")]
    out: PathBuf,
}

/// Runs `klamm cert`.
pub(super) async fn run(CertCommand::Dev(args): &CertCommand) -> Result<(), CliError> {
    let files = generate_certificates(args)
        .map_err(|error| CliError::failed(format!("can't generate certificates: {error}")))?;
    let out = args.out.display();
    let write_error =
        |file_name: &str, error| CliError::failed(format!("can't write {out}/{file_name}: {error}"));
    let disk = Env::os().disk;
    OsDisk::default().create_shared_folder(&args.out).await.map_err(|error| write_error("", error))?;
    for (name, text) in files {
        // Only the owner may read private keys.
        let mask = if name.ends_with(".key") { Umask::PRIVATE } else { Umask::WORLD_READABLE };
        let previous_mask = mask.apply();
        let written = disk.replace(&args.out.join(name), text.as_bytes()).await;
        previous_mask.apply();
        written.map_err(|error| write_error(name, error))?;
    }
    print(&format!(
        "\
made ca.pem, broker.pem, broker.key, client.pem and client.key in {out}

  klamm --listen SSL://127.0.0.1:9093 -c ssl.certificate.location={out}/broker.pem -c ssl.key.location={out}/broker.key
  klamm topic list -b localhost:9093 --tls-ca {out}/ca.pem
"
    ))
}

fn generate_certificates(args: &DevArgs) -> Result<[(&'static str, String); 5], rcgen::Error> {
    let params_for = |names: Vec<String>, name: &str| {
        let mut params = CertificateParams::new(names)?;
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, name);
        // Python's default context refuses a certificate without it.
        params.use_authority_key_identifier_extension = true;
        Ok::<_, rcgen::Error>(params)
    };
    let mut authority = params_for(Vec::new(), "Klamm development authority")?;
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    authority.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let authority = CertifiedIssuer::self_signed(authority, KeyPair::generate()?)?;
    let mut broker = params_for(args.hosts.clone(), args.hosts.first().map_or("broker", |host| host))?;
    broker.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    let mut client = params_for(Vec::new(), &args.user)?;
    client.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    let (broker_key, client_key) = (KeyPair::generate()?, KeyPair::generate()?);
    Ok([
        ("ca.pem", authority.pem()),
        ("broker.pem", broker.signed_by(&broker_key, &authority)?.pem()),
        ("broker.key", broker_key.serialize_pem()),
        ("client.pem", client.signed_by(&client_key, &authority)?.pem()),
        ("client.key", client_key.serialize_pem()),
    ])
}
