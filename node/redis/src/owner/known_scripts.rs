//! The scripts that Redis clients have sent to this node, by their SHA-1, and what other nodes ask about them.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use swimring_membership::codec::{self, Blob, Slice};
use swimring_runtime::lock::Lock;
use swimring_runtime::service::{Entry, Request, ServiceError, handler};
use swimring_values::encode;

/// The service that knows the scripts of a node. It runs at every member.
pub(crate) const SERVICE: &str = "swimring.redis.scripts";
/// Most bytes of all scripts. Beyond that, all are forgotten, and clients send them again.
const BYTES_MAX: usize = 16 << 20;
/// About how much memory a script takes besides its text.
const OVERHEAD_BYTES: usize = 160;

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) enum ScriptsRequest<'a> {
    /// Asks for the source of the script with this name.
    Text(#[serde(borrow)] Slice<'a>),
    /// Asks which of these scripts the node knows.
    Which(#[serde(borrow)] Vec<Slice<'a>>),
    /// Tells the node to forget all scripts.
    Forget,
}

/// Only the field that the request has asked for is set.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ScriptsResponse {
    pub(crate) text: Option<Blob>,
    pub(crate) which: Vec<bool>,
}

/// The scripts that clients of this node have sent.
#[derive(Debug, Default)]
pub(crate) struct KnownScripts(Lock<Known>);

#[derive(Debug, Default)]
struct Known {
    by_name: BTreeMap<String, Bytes>,
    bytes: usize,
}

/// The name of a script: its SHA-1 in hexadecimal.
pub(crate) fn name_of(text: &[u8]) -> String {
    let digest = ring::digest::digest(&ring::digest::SHA1_FOR_LEGACY_USE_ONLY, text);
    digest.as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

impl KnownScripts {
    pub(crate) fn add(&self, text: &Bytes) -> String {
        let name = name_of(text);
        let mut known = self.0.lock();
        if known.by_name.contains_key(&name) {
            return name;
        }
        let bytes = OVERHEAD_BYTES + text.len();
        if known.bytes + bytes > BYTES_MAX {
            *known = Known::default();
        }
        known.bytes += bytes;
        known.by_name.insert(name.clone(), Bytes::copy_from_slice(text));
        name
    }

    pub(crate) fn get(&self, name: &[u8]) -> Option<Bytes> {
        let name = String::from_utf8_lossy(name).to_ascii_lowercase();
        self.0.lock().by_name.get(&name).cloned()
    }

    pub(crate) fn count(&self) -> usize {
        self.0.lock().by_name.len()
    }

    pub(crate) fn forget(&self) {
        *self.0.lock() = Known::default();
    }

    fn answer(&self, question: &ScriptsRequest<'_>) -> ScriptsResponse {
        match question {
            ScriptsRequest::Text(name) => {
                ScriptsResponse { text: self.get(name.0).map(|text| Blob(text.to_vec())), ..ScriptsResponse::default() }
            }
            ScriptsRequest::Which(names) => {
                let which = names.iter().map(|name| self.get(name.0).is_some()).collect();
                ScriptsResponse { which, ..ScriptsResponse::default() }
            }
            ScriptsRequest::Forget => {
                self.forget();
                ScriptsResponse::default()
            }
        }
    }
}

/// The service that other nodes ask.
pub(crate) fn service(scripts: Arc<KnownScripts>) -> Entry {
    let answer = move |request: Request| {
        let question = codec::decode_long::<ScriptsRequest<'_>>(&request.body);
        let answer = question.map(|question| encode(&scripts.answer(&question)));
        std::future::ready(answer.map_err(|_| ServiceError::from("this is not a question about scripts")))
    };
    Entry::new(handler(answer)).everywhere()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes of all later releases have to read these.
    #[test]
    fn the_bytes_of_each_message_stay_the_same() {
        let bytes = [
            encode(&ScriptsRequest::Text(Slice(b"ab"))),
            encode(&ScriptsRequest::Which(vec![Slice(b"ab")])),
            encode(&ScriptsRequest::Forget),
            encode(&ScriptsResponse { text: Some(Blob(b"return".to_vec())), which: vec![true] }),
        ];
        let hex = |bytes: &Bytes| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        assert_eq!(bytes.each_ref().map(hex), ["00026162", "0101026162", "02", "010672657475726e0101"]);
    }

    #[test]
    fn scripts_are_known_by_their_sha1() {
        let scripts = KnownScripts::default();
        let name = scripts.add(&Bytes::from_static(b"return 1"));
        assert_eq!(name, "e0e1f9fabfc9d4800c877a703b823ac0578ff8db");
        assert_eq!(scripts.get(name.to_ascii_uppercase().as_bytes()).as_deref(), Some(&b"return 1"[..]));
        scripts.add(&Bytes::from(vec![0; BYTES_MAX]));
        assert_eq!(scripts.get(name.as_bytes()), None, "too many bytes");
    }

    #[test]
    fn a_known_script_that_is_sent_again_displaces_no_other() {
        let scripts = KnownScripts::default();
        let long = Bytes::from(vec![b' '; BYTES_MAX / 2 + 1]);
        scripts.add(&long);
        let name = scripts.add(&Bytes::from_static(b"return 1"));
        scripts.add(&long);
        assert!(scripts.get(name.as_bytes()).is_some());
    }
}
