//! `swimring certs`: creates, renews and shows the certificates of a cluster, and prints its token.

use std::fs::{File, Permissions};
use std::io;
use std::net::IpAddr;
use std::os::fd::AsFd;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use clap::Subcommand;
use swimring::Name;
use swimring::certs::{self, CertsError, Token};
use swimring_runtime::credentials::ca_replacement::{self, Step};
use swimring_runtime::options::quoting::bare;

use super::value_parsers::{path, word};

#[derive(Subcommand)]
pub(super) enum Certs {
    /// Create the CA and the secret of a new cluster
    Ca {
        /// Name of the cluster
        #[arg(long, env = "SWIMRING_CLUSTER", value_parser = word::<Name>)]
        cluster: Name,
        /// Directory to create
        #[arg(long, env = "SWIMRING_OUT", value_parser = path())]
        out: PathBuf,
    },
    /// Print the token with which nodes sign their own certificates; it is as secret as ca.key
    Token {
        /// Directory of the CA
        #[arg(long, env = "SWIMRING_CA", value_parser = path())]
        ca: PathBuf,
    },
    /// Create the identity directory of a node
    Issue {
        /// Directory of the CA
        #[arg(long, env = "SWIMRING_CA", value_parser = path())]
        ca: PathBuf,
        /// Name of the node
        #[arg(long, env = "SWIMRING_NAME", value_parser = word::<Name>)]
        name: Name,
        /// Directory to create
        #[arg(long, env = "SWIMRING_OUT", value_parser = path())]
        out: PathBuf,
        /// Additional DNS name or IP address for the certificate; can be repeated
        #[arg(long = "host", env = "SWIMRING_HOST", value_delimiter = ',', value_parser = host)]
        hosts: Vec<String>,
        /// Validity of the certificate in days, from 1 to 36500
        #[arg(long, env = "SWIMRING_DAYS", default_value_t = 365, allow_negative_numbers = true, value_parser = days)]
        days: i64,
    },
    /// Renew the certificate of a node; a running node uses the new one within a minute
    Renew {
        /// Directory of the CA
        #[arg(long, env = "SWIMRING_CA", value_parser = path())]
        ca: PathBuf,
        /// Identity directory of the node
        #[arg(long, env = "SWIMRING_IDENTITY", value_parser = path())]
        identity: PathBuf,
        /// Validity of the certificate in days, from 1 to 36500
        #[arg(long, env = "SWIMRING_DAYS", default_value_t = 365, allow_negative_numbers = true, value_parser = days)]
        days: i64,
    },
    /// Make the next of three steps that replace the CA, and with it the token; all nodes need each step before the next one
    Replace {
        /// Directory of the CA
        #[arg(long, env = "SWIMRING_CA", value_parser = path())]
        ca: PathBuf,
        /// File to write the token of this step to
        #[arg(long, value_name = "FILE")]
        token_file: Option<PathBuf>,
        /// Go back from step 2 to step 1, if nodes have missed that
        #[arg(long)]
        back: bool,
    },
    /// Show what the certificates in a file or a token are for
    Show {
        /// PEM file with one or more certificates, or a file with a token
        file: PathBuf,
    },
}

/// The longest validity of a certificate, in days.
const DAYS_MAX: i64 = 36_500;

/// A negative number creates an expired certificate, for tests. 0 is refused, because some users expect it to mean
/// "no expiry".
fn days(text: &str) -> Result<i64, String> {
    match word(text) {
        Ok(0) => Err("a certificate for 0 days expires at once".into()),
        Ok(days) if (-DAYS_MAX..=DAYS_MAX).contains(&days) => Ok(days),
        _ => Err(format!("a certificate is valid for 1 to {DAYS_MAX} days")),
    }
}

/// Accepts an empty value, because an environment variable may be empty. [`run`] drops it.
fn host(text: &str) -> Result<String, String> {
    let text = bare(text);
    let is_name = text.chars().all(|character| character.is_ascii_alphanumeric() || "-._*".contains(character));
    if is_name || text.parse::<IpAddr>().is_ok() {
        Ok(text.into())
    } else {
        Err("a host is a DNS name or an IP address, without a port".into())
    }
}

/// If standard output is a file, lets only its owner read it. Shells create files that all users can read.
fn make_output_private() -> io::Result<()> {
    let output = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    let file = output.metadata()?;
    // Root may have let the node's group read it.
    let is_shared_by_root = file.uid() == 0 && file.mode() & 0o037 == 0;
    if file.is_file() && !is_shared_by_root {
        output.set_permissions(Permissions::from_mode(0o600))?;
    }
    Ok(())
}

pub(super) fn run(command: &Certs) -> Result<(), CertsError> {
    match command {
        Certs::Ca { cluster, out } => {
            certs::make_authority(cluster, out)?;
            errln!("created the CA of cluster {cluster} in {}: keep ca.key and cluster.key secret", out.display());
        }
        Certs::Token { ca } => {
            let token = Token::of_ca(ca)?;
            if let Err(problem) = make_output_private() {
                errln!("swimring: other users may be able to read the file with the token: {problem}");
            }
            outln!("{}", token.expose());
        }
        Certs::Issue { ca, name, out, hosts, days } => {
            let hosts: Vec<String> = hosts.iter().filter(|host| !host.is_empty()).cloned().collect();
            certs::issue(ca, name, &hosts, *days, out)?;
            let validity = certs::validity_of(&out.join("node.pem"))?;
            errln!("created the identity of node {name} in {}, {validity}", out.display());
        }
        Certs::Renew { ca, identity, days } => {
            certs::renew(ca, *days, identity)?;
            let validity = certs::validity_of(&identity.join("node.pem"))?;
            errln!("renewed the certificate in {}: {validity}", identity.display());
        }
        Certs::Replace { ca, token_file, back } => replace(ca, token_file.as_deref(), *back)?,
        Certs::Show { file } => outln!("{}", certs::describe(file)?),
    }
    Ok(())
}

fn replace(ca: &Path, token_file: Option<&Path>, goes_back: bool) -> Result<(), CertsError> {
    let _lock = ca_replacement::lock(ca)?;
    let write_token = || token_file.map_or(Ok(()), |path| ca_replacement::write_token(ca, path));
    if let Some(path) = token_file {
        check_token_file(ca, path)?;
    }
    let (step, new) = if goes_back { ca_replacement::go_back(ca)? } else { ca_replacement::advance(ca)? };
    let (done, afterwards) = match step {
        Step::TrustsBoth => ("nodes also trust", "then run this command again"),
        Step::SignsWithNew => {
            ("nodes sign with", "then wait 30 hours, unless a secret was stolen, and run this command again")
        }
        Step::TrustsOnlyNew => ("nodes trust only", "tokens and certificates from before step 2 then admit no node"),
    };
    let task = match token_file {
        Some(path) => format!("give {} to all nodes", path.display()),
        None if step == Step::SignsWithNew => {
            "renew the certificates of all nodes, or give them the new `swimring certs token`".into()
        }
        None => format!("give all nodes {}, or the new `swimring certs token`", ca.join("ca.pem").display()),
    };
    errln!("step {} of 3: {done} the new CA {new}", step as u8);
    write_token()
        .inspect_err(|_| errln!("the step is made, but its token is not written: use `swimring certs token`"))?;
    let sign = if step == Step::TrustsOnlyNew { "no longer mentions CAs" } else { "shows that all are at this step" };
    errln!("{task}, and wait until `swimring status` {sign}; {afterwards}");
    Ok(())
}

/// A file with another token shows that the directory is an outdated copy, or that the last step has not reached the nodes.
fn check_token_file(ca: &Path, path: &Path) -> Result<(), CertsError> {
    let present = Token::of_ca(ca)?;
    if !path.exists() {
        // A wrong path has to fail before the step is made.
        return present.write(path);
    }
    if Token::read(path)? != present {
        let [path, ca] = [path, ca].map(Path::display);
        return Err(CertsError::Authority(format!(
            "{path} is not the present token of {ca}, so nothing was changed. If the directory is the newer of the two, run `swimring certs token --ca {ca} > {path}`, and give that to all nodes first"
        )));
    }
    Ok(())
}
