//! `swimring init`: prepares the directories of a node for `--require-init`.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Arg, Args};
use serde_json::json;
use swimring::system::OperatingSystem;
use swimring_runtime::credentials::identity_source::IdentitySource;
use swimring_runtime::host::HostSettings;
use swimring_runtime::preparation::{Directory, Role};

use super::args::{NodeArgs, NodeFlags, explain};
use super::{image, start_failure};
use crate::command::value_parsers::switch;
use crate::command::{Failure, REFUSED, WRONG_USAGE};

const NO_STATE: &str =
    "name the state directory with --state, or give the credentials and the name from which the node derives it";

#[derive(Args)]
pub(in crate::command) struct InitArgs {
    /// Print JSON
    #[arg(long, env = "SWIMRING_JSON", value_parser = switch)]
    json: bool,
    #[command(flatten)]
    flags: NodeFlags,
}

/// Shows only the options of `node` that say where its directories are. The command accepts all.
pub(in crate::command) fn adapt_init_help(option: Arg) -> Arg {
    let shown = ["json", "config", "state", "save", "name", "identity", "token", "token_file"];
    if shown.contains(&option.get_id().as_str()) { option } else { option.hide(true) }
}

pub(in crate::command) fn init(InitArgs { json, flags: NodeFlags(mut given) }: InitArgs) -> Result<ExitCode, Failure> {
    image::forget_unmounted_identity(&mut given);
    let mut args = NodeArgs::parse(given).map_err(|invalid| Failure(WRONG_USAGE, explain(invalid)))?;
    for warning in &args.warnings {
        errln!("swimring: {warning}");
    }
    let host = host_settings(&mut args)?.ok_or_else(|| Failure(WRONG_USAGE, NO_STATE.into()))?;
    let directories = host.directories(args.options.save).map_err(start_failure)?;
    let earlier = directories.prepare(&OperatingSystem).map_err(start_failure)?;
    if json {
        print_json(&earlier)
    } else {
        print_text(&earlier)
    }
    Ok(ExitCode::SUCCESS)
}

/// The settings that say where a node's directories are. `None` without credentials and `--state`.
pub(super) fn host_settings(args: &mut NodeArgs) -> Result<Option<HostSettings>, Failure> {
    let identity = args.identity.take().transpose().map_err(Failure::with(REFUSED))?;
    let without_credentials = || args.options.state.is_some().then(|| IdentitySource::Directory(PathBuf::new()));
    Ok(identity.or_else(without_credentials).map(|identity| args.options.host_settings(identity)))
}

fn absolute(directory: &Directory) -> PathBuf {
    std::path::absolute(&directory.path).unwrap_or_else(|_| directory.path.clone())
}

fn print_text(earlier: &[Directory]) {
    for directory in earlier {
        let noun = directory.role.noun();
        let path = absolute(directory);
        if directory.is_prepared() {
            outln!("the {noun} {} was prepared already", path.display());
        } else {
            outln!("prepared the empty {noun} {}", path.display());
        }
    }
}

fn print_json(earlier: &[Directory]) {
    let describe = |role| {
        let directory = earlier.iter().find(|directory| directory.role == role)?;
        Some(json!({ "path": absolute(directory).to_string_lossy(), "was_prepared": directory.is_prepared() }))
    };
    outln!("{}", json!({ "state": describe(Role::State), "save": describe(Role::Data) }));
}
