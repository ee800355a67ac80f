//! The file of `--seed-file`: seeds separated by line breaks, commas or spaces, and comments after `#`.

use std::path::PathBuf;

use super::parsers::seeds_in;
use super::text_file;
use crate::host::is_seed;
use crate::transport::certs::contains_token;

/// Parses the option. The log shows this path, so it must not be a token.
pub(super) fn path(text: &str) -> Result<PathBuf, &'static str> {
    if contains_token(text) { Err("this is a token, not a file with seeds") } else { Ok(text.into()) }
}

pub(super) async fn read(path: PathBuf) -> Result<Vec<String>, String> {
    let reading = tokio::task::spawn_blocking(move || {
        let seeds = text_file::read(&path).and_then(|text| parse(&text));
        seeds.map_err(|problem| format!("{}: {problem}", path.display()))
    });
    reading.await.map_err(|problem| problem.to_string())?
}

fn parse(text: &str) -> Result<Vec<String>, String> {
    let mut seeds = Vec::new();
    for (index, line) in text.lines().enumerate() {
        let content = line.split('#').next().unwrap_or_default();
        for seed in seeds_in(content).map(|seed| seed.trim_matches(['"', '\''])) {
            // The text is not shown, because this may be the wrong file, with a secret.
            if !is_seed(seed) {
                return Err(format!("line {} has something else than HOST:PORT", index + 1));
            }
            seeds.push(seed.to_owned());
        }
    }
    if seeds.is_empty() { Err("the file has no seeds".into()) } else { Ok(seeds) }
}
