//! Replaces the CA of a directory in three steps. Its files say which step comes next, and one rename completes each.
//!
//! | after step | `ca.pem` | `ca.key` | other files |
//! |---|---|---|---|
//! | 1 | old, new | old | `new.key` |
//! | 2 | old, new | new | `new.key`, `old.key` |
//! | 3 | new | new | |

use std::path::Path;
use std::{fs, io};

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;

use super::certs::{Ca, CertsError, NewCa, Token};
use super::identity::{ca_fingerprint, is_key_of};
use super::identity_text::{PemKind, read_certificates, read_keys, read_pem};
use crate::os::atomic_file::replace;

/// The step that was made.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
#[expect(missing_docs, clippy::exhaustive_enums, reason = "only the packages of Swimring use it")]
pub enum Step {
    TrustsBoth = 1,
    SignsWithNew,
    TrustsOnlyNew,
}

const OLD_KEY: &str = "old.key";
const NEW_KEY: &str = "new.key";

/// Keeps other processes from making steps until the result is dropped. Two first steps at once would mix the files of two new CAs.
pub fn lock(directory: &Path) -> Result<fs::File, CertsError> {
    let opened = fs::File::open(directory).map_err(|problem| CertsError::File(directory.into(), problem))?;
    // Other errors mean that the file system cannot lock directories.
    if flock(&opened, FlockOperation::NonBlockingLockExclusive) == Err(Errno::WOULDBLOCK) {
        return Err(CertsError::Authority(format!(
            "another `swimring certs replace` is making a step in {}: this one has changed nothing",
            directory.display()
        )));
    }
    Ok(opened)
}

/// Makes the next step. Returns it with the fingerprint of the new CA.
pub fn advance(directory: &Path) -> Result<(Step, String), CertsError> {
    let ca = Ca::open(directory)?;
    let file = |name| directory.join(name);
    let trusted = read_certificates(&file("ca.pem"))?;
    let newest = trusted.last().expect("one of them signs");
    if trusted.len() == 1 {
        let new = NewCa::generate(&ca.cluster)?;
        write(&file(NEW_KEY), &new.key.serialize_pem(), true)?;
        write(&file("ca.pem"), &format!("{}\n{}", ca.pem.trim_end(), new.certificate.pem()), false)?;
        return Ok((Step::TrustsBoth, ca_fingerprint(new.certificate.der())));
    }
    let has_new_key = read_keys(&file(NEW_KEY)).is_ok_and(|keys| is_key_of(std::slice::from_ref(newest), &keys[0]));
    if *newest == ca.certificate {
        remove(&file(OLD_KEY))?;
        remove(&file(NEW_KEY))?;
        let last = ca.pem.rfind("-----BEGIN").expect("the text has certificates");
        write(&file("ca.pem"), &ca.pem[last..], false)?;
        Ok((Step::TrustsOnlyNew, ca_fingerprint(newest)))
    } else if has_new_key {
        copy_key(&file("ca.key"), &file(OLD_KEY))?;
        copy_key(&file(NEW_KEY), &file("ca.key"))?;
        Ok((Step::SignsWithNew, ca_fingerprint(newest)))
    } else {
        Err(CertsError::Authority(format!(
            "{} trusts a newer CA, whose key it lacks. If you have replaced the CA by hand, use the directory of the new one: the tokens of this one would admit the old token again",
            directory.display()
        )))
    }
}

/// Returns from the second step to the first, for nodes that have missed that.
pub fn go_back(directory: &Path) -> Result<(Step, String), CertsError> {
    if !directory.join(OLD_KEY).exists() {
        return Err(CertsError::Authority(
            "only step 2 can be undone, and it is not the last one that was made".into(),
        ));
    }
    copy_key(&directory.join(OLD_KEY), &directory.join("ca.key"))?;
    let newest = read_certificates(&directory.join("ca.pem"))?.pop().expect("the file has certificates");
    Ok((Step::TrustsBoth, ca_fingerprint(&newest)))
}

/// Replaces a file with the directory's present token. A node that reads it meanwhile gets the old token or the new one.
pub fn write_token(directory: &Path, path: &Path) -> Result<(), CertsError> {
    // The file keeps its mode, which may let the node's group read it.
    write(path, &(Token::of_ca(directory)?.expose() + "\n"), !path.exists())
}

fn copy_key(from: &Path, to: &Path) -> Result<(), CertsError> {
    write(to, &read_pem(from, PemKind::Keys)?, true)
}

fn write(path: &Path, text: &str, is_secret: bool) -> Result<(), CertsError> {
    let failed = |problem| CertsError::File(path.into(), problem);
    // If the file is a link, replace its target.
    let target = fs::canonicalize(path).or_else(|_| std::path::absolute(path)).map_err(failed)?;
    replace(&target, text.as_bytes(), is_secret).map_err(failed)
}

fn remove(path: &Path) -> Result<(), CertsError> {
    match fs::remove_file(path) {
        Err(problem) if problem.kind() != io::ErrorKind::NotFound => Err(CertsError::File(path.into(), problem)),
        _ => Ok(()),
    }
}
