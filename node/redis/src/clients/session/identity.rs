//! `AUTH`, `HELLO` and `CLIENT`: who a client is, and what it says of itself.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use tokio::time::timeout;

use super::super::{FAILED_LOGIN_PAUSE, LOGIN_TIMEOUT, info, listing};
use super::{MoveNotice, ReplyMode, Session, unknown_subcommand};
use crate::commands::reply::Reply;
use crate::commands::run::syntax_error;
use crate::counts;

/// The longest name of a client or of its library, in bytes. `CLIENT LIST` repeats those of all clients.
const LABEL_BYTES_MAX: usize = 1_024;

impl Session {
    pub(super) async fn authenticate(&mut self, arguments: &[Bytes]) -> Result<Reply, Reply> {
        let (user, given) = match arguments {
            [given] => (&b"default"[..], given),
            [user, given] => (&**user, given),
            _ => return Err(syntax_error()),
        };
        let Some(passwords) = &self.shared.passwords else {
            if arguments.len() == 2 && user == b"default" {
                return Ok(Reply::ok());
            }
            return Err(Reply::error(
                "AUTH <password> called without any password configured for the default user. Are you sure your configuration is correct?",
            ));
        };
        if user != b"default" || !passwords.accepts(given) {
            self.slow_down().await;
            return Err(Reply::Error("WRONGPASS invalid username-password pair or user is disabled.".into()));
        }
        self.is_authenticated = true;
        Ok(Reply::ok())
    }

    /// Counts a failed login, and lets its client wait. All wait one after the other, so that guessing a password takes long.
    async fn slow_down(&self) {
        counts::login_failed();
        let now = self.shared.redis.calls().clock.now();
        let machine = self.client.machine();
        if self.shared.log_dedup.is_new(now, machine) {
            tracing::warn!(client = machine, "a Redis client has sent a wrong user name or password");
        }
        let turn = async {
            let _turn = self.shared.failed_logins.lock().await;
            tokio::time::sleep(FAILED_LOGIN_PAUSE).await;
        };
        _ = timeout(LOGIN_TIMEOUT, turn).await;
    }

    pub(super) async fn hello(&mut self, arguments: &[Bytes], words: &[String]) -> Result<Reply, Reply> {
        let is_resp3 = match words.first().map(String::as_str) {
            None => self.is_resp3,
            Some("2") => false,
            Some("3") => true,
            _ => return Err(Reply::Error("NOPROTO unsupported protocol version".into())),
        };
        let mut at = 1;
        let mut name = None;
        while let Some(option) = words.get(at) {
            match (&**option, arguments.len() - at) {
                ("AUTH", 3..) => {
                    self.authenticate(&arguments[at + 1..at + 3]).await?;
                    at += 3;
                }
                ("SETNAME", 2..) => {
                    name = Some(label("Client names", &arguments[at + 1])?);
                    at += 2;
                }
                _ => return Err(Reply::error(format_args!("Syntax error in HELLO option '{option}'"))),
            }
        }
        if !self.is_authenticated {
            let text = "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol version at the same time";
            return Err(Reply::Error(text.into()));
        }
        if let Some(name) = name {
            self.name = name;
        }
        self.is_resp3 = is_resp3;
        Ok(info::hello(is_resp3, self.client.id))
    }

    pub(super) async fn client(&mut self, arguments: &[Bytes], words: &[String]) -> Result<Reply, Reply> {
        match (&*words[0], &arguments[1..]) {
            ("ID", []) => Ok(Reply::Integer(self.client.id as i64)),
            ("GETNAME", []) if self.name.is_empty() => Ok(Reply::Null),
            ("GETNAME", []) => Ok(Reply::text(&*self.name)),
            ("SETNAME", [name]) => {
                self.name = label("Client names", name)?;
                Ok(Reply::ok())
            }
            // With another type, the client expects the address of another node. This one knows none that the client can reach.
            ("MAINT_NOTIFICATIONS", [_, _, _])
                if words[1..] == ["ON", "MOVING-ENDPOINT-TYPE", "NONE"] && self.is_resp3 =>
            {
                self.notice = MoveNotice::Wanted;
                self.shared.has_move_listeners.store(true, Ordering::Relaxed);
                Ok(Reply::ok())
            }
            ("SETINFO", [_, value]) => {
                match &*words[1] {
                    "LIB-NAME" => self.library.name = label("lib-name", value)?,
                    "LIB-VER" => self.library.version = label("lib-ver", value)?,
                    _ => return Err(Reply::error(format_args!("Unrecognized option '{}'", words[1].to_lowercase()))),
                }
                Ok(Reply::ok())
            }
            ("NO-EVICT" | "NO-TOUCH", [_]) if ["ON", "OFF"].contains(&&*words[1]) => Ok(Reply::ok()),
            ("NO-EVICT" | "NO-TOUCH", [_]) => Err(syntax_error()),
            ("REPLY", [_]) => {
                self.reply_mode = match &*words[1] {
                    "ON" => ReplyMode::All,
                    "OFF" => ReplyMode::None,
                    "SKIP" if self.reply_mode == ReplyMode::None => ReplyMode::None,
                    "SKIP" => ReplyMode::AllButNext,
                    _ => return Err(syntax_error()),
                };
                // Only `ON` has an answer.
                Ok(if self.reply_mode == ReplyMode::All { Reply::ok() } else { Reply::Several(Vec::new()) })
            }
            ("INFO", []) => {
                self.note("CLIENT");
                Ok(Reply::text(self.client.describe()))
            }
            ("LIST", options) => listing::list(&self.shared.redis, &self.shared.clients, options).await,
            ("KILL", options @ [_, ..]) => {
                let killed = self.shared.clients.kill(self.client.id, options);
                self.is_over |= self.client.is_killed();
                killed
            }
            ("ID" | "GETNAME" | "SETNAME" | "SETINFO" | "NO-EVICT" | "NO-TOUCH" | "INFO" | "KILL" | "REPLY", _) => {
                let name = words[0].to_ascii_lowercase();
                Err(Reply::error(format_args!("wrong number of arguments for 'client|{name}' command")))
            }
            _ => Err(unknown_subcommand("CLIENT", &words[0])),
        }
    }
}

/// Checks a name that `CLIENT LIST` shows, so that it cannot add fields or lines there. `what` names it in the error.
fn label(what: &str, text: &[u8]) -> Result<Bytes, Reply> {
    if !text.iter().all(u8::is_ascii_graphic) {
        return Err(Reply::error(format_args!("{what} cannot contain spaces, newlines or special characters.")));
    }
    if text.len() > LABEL_BYTES_MAX {
        return Err(Reply::error(format_args!("{what} cannot have more than 1,024 bytes.")));
    }
    Ok(Bytes::copy_from_slice(text))
}
